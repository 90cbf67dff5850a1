import { neon } from '@neondatabase/serverless';
import { drizzle } from 'drizzle-orm/neon-http';
import { integer, pgTable, text, timestamp, uuid } from 'drizzle-orm/pg-core';

export const tenants = pgTable('tenants', {
  id: uuid().primaryKey(),
  keyHash: text('key_hash').notNull(),
  timeZone: text('time_zone').notNull(),
});

export const customers = pgTable('customers', {
  id: uuid().primaryKey(),
  tenant: uuid().notNull(),
  email: text().notNull(),
  /** The monthly price. */
  cents: integer().notNull(),
});

export const invoices = pgTable('invoices', {
  /** `<month>-<customer>`, so that nobody is billed twice for a month. */
  id: text().primaryKey(),
  customer: uuid().notNull(),
  cents: integer().notNull(),
  paidAt: timestamp('paid_at', { withTimezone: true }),
});

/** A function, because the Worker has no secrets yet when it is first uploaded. */
export const connect = () => drizzle(neon(process.env.DATABASE_URL ?? ''));
