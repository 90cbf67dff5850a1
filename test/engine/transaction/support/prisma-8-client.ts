/** A Prisma 8 client for the table of `notes.ts`. Its contract is written in TypeScript, so that nothing has to be generated. */
import { defineContract, postgres15, postgresDriver } from '@prisma/orm-postgres/contract-builder';
import postgres from '@prisma/orm-postgres/runtime';
import postgresServerless from '@prisma/orm-postgres/serverless';
import type pg from 'pg';

const contract = defineContract(
  { requiredCapabilities: [...postgres15, ...postgresDriver] },
  ({ field, model, type }) => ({
    models: {
      Note: model('Note', { fields: { note: field.column(type.String()).id() } }).sql({
        table: 'notes',
      }),
    },
  }),
);

/** Prisma's command line didn't create the table, so the database has no signature. */
const OPTIONS = { contract, verifyContractSignature: false } as const;

export function createPrisma8Client(binding: { url: string } | { pg: pg.Pool | pg.Client }) {
  return postgres({ ...OPTIONS, ...binding });
}

/** The client for functions, which opens one connection for each request. */
export function createServerlessPrisma8() {
  return postgresServerless(OPTIONS);
}

export function toTemplate(text: string): TemplateStringsArray {
  return Object.assign([text], { raw: [text] });
}
