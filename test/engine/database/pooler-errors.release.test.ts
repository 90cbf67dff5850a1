import { testPoolerErrors } from './support/pooler-errors.ts';

await testPoolerErrors({
  who: () => true,
  libraries: [
    'pg',
    'postgres',
    'Drizzle over pg',
    'Drizzle over postgres',
    'Drizzle 1.0 over pg',
    'Drizzle 1.0 over postgres',
    'Prisma 7',
    'Prisma 8',
    'Knex',
    'TypeORM',
    'Sequelize',
  ],
});
