import { neon } from '@neondatabase/serverless';
import { env } from 'cloudflare:workers';
import { drizzle } from 'drizzle-orm/neon-http';
import { integer, pgTable, text, timestamp, uuid } from 'drizzle-orm/pg-core';

export const settings = env as { DATABASE_URL: string; WEBHOOK_HOSTS?: string };

export const tenants = pgTable('tenants', {
  id: uuid().primaryKey(),
  keyHash: text('key_hash').notNull(),
});

export const orders = pgTable('orders', {
  id: uuid().primaryKey(),
  tenant: uuid().notNull(),
  cents: integer().notNull(),
});

export const endpoints = pgTable('endpoints', {
  id: uuid().primaryKey(),
  tenant: uuid().notNull(),
  url: text().notNull(),
  eventTypes: text('event_types').array().notNull(),
  secret: text().notNull(),
  oldSecret: text('old_secret'),
  rotatedAt: timestamp('rotated_at', { withTimezone: true }),
  /** Null while the endpoint is enabled. */
  disabledBecause: text('disabled_because'),
});

/** A function, because the Worker has no secrets yet when it is first uploaded. */
export const connect = () => drizzle(neon(settings.DATABASE_URL));
