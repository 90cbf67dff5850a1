/** Names that samples use without declaring them: imports, and the app around the sample. Nothing runs this file. */
import type * as neonDriver from '@neondatabase/serverless';
import type * as drizzle from 'drizzle-orm';
import type { drizzle as connect } from 'drizzle-orm/node-postgres';
import { pgTable, text } from 'drizzle-orm/pg-core';
import type * as honoApp from 'hono';
import type * as leaseholdCore from 'leasehold';
import type * as leaseholdClient from 'leasehold/client';
import type * as leaseholdHttp from 'leasehold/http-request';
import type * as leaseholdInbox from 'leasehold/inbox';
import type * as leaseholdInNode from 'leasehold/node';
import type * as leaseholdTesting from 'leasehold/testing';
import type * as webhooks from 'standardwebhooks';
import type * as vitest from 'vitest';
import type * as zod from 'zod';

const tables = {
  orders: pgTable('orders', { id: text().notNull(), email: text().notNull() }),
  invoices: pgTable('invoices', { number: text().notNull(), orderId: text().notNull() }),
};
type Order = typeof tables.orders.$inferInsert;
type JobFor<Payload> = leaseholdCore.Job<string, Payload, Payload>;
type Charge = { id: string; declined: boolean };

declare global {
  /** What `wrangler types` writes for the app. */
  namespace Cloudflare {
    interface Env {
      HYPERDRIVE: { connectionString: string };
      EVENTS_KEY: string;
      EVENTS_URL: string;
      MAIL_KEY: string;
      ORDERS: { send(body: unknown): Promise<void> };
      WEBHOOK_KEY: string;
    }
  }

  interface MessageBatch<Body> {
    readonly messages: readonly { readonly body: Body; ack(): void; retry(): void }[];
  }

  // Imports
  const {
    Escalate,
    defineEvent,
    defineJob,
    defineLimit,
    PermanentError,
    RetryAfter,
    StepNotDone,
  }: typeof leaseholdCore;
  const { leasehold }: typeof leaseholdInNode;
  const { httpRequest }: typeof leaseholdHttp;
  const { processInOrder }: typeof leaseholdInbox;
  const { rehearse, runOnce }: typeof leaseholdTesting;
  const { neon, neonConfig }: typeof neonDriver;
  const { sql }: typeof drizzle;
  const { Hono }: typeof honoApp;
  const { Webhook }: typeof webhooks;
  const { expect, test, vi }: typeof vitest;
  const { z }: typeof zod;

  // The app
  const app: honoApp.Hono<{ Bindings: { DATABASE_URL: string } }>;
  const db: ReturnType<typeof connect>;
  const env: Record<'DATABASE_URL' | 'EVENTS_KEY' | 'WEBHOOK_KEY', string>;
  const jobs: leaseholdInNode.NodeJobs;
  const { orders, invoices }: typeof tables;
  const order: Order;
  const orderList: Order[];
  const { id, email, to }: Record<string, string>;
  function signedInUser(request: Request): Promise<{ email: string; isAdmin: boolean } | undefined>;

  // Its jobs
  const { sendWelcome, sendTips }: Record<string, JobFor<{ to: string }>>;
  const indexProduct: JobFor<{ id: string }>;
  const { chargeCard, refundOrder }: Record<string, JobFor<{ orderId: string }>>;
  const fulfilOrder: JobFor<{ orderId: string; cents: number }>;
  const syncCustomer: JobFor<{ id: string }>;
  const sendInvoice: JobFor<{ number: string }>;
  const reserveStock: JobFor<{ email: string }>;
  const applyOrderEvent: JobFor<{ type: string; schemaVersion?: number; payload?: unknown }>;
  const resizeImage: JobFor<{ url: string }>;
  const payload: { orderId: string };
  const deliver: JobFor<leaseholdHttp.EndpointRequest>;
  const account: zod.ZodObject<{ id: zod.ZodString }>;

  // What its jobs call
  const ctx: leaseholdCore.JobContext;
  const shop: {
    recipients(orderId: string): Promise<string[]>;
    ship(orderId: string): Promise<void>;
    quote(orderId: string, signal: AbortSignal): Promise<number>;
    importPage(page: number): Promise<number>;
  };
  const mailer: { send(to: string, text: string): Promise<void> };
  function findEndpoint(id: string): Promise<leaseholdHttp.Endpoint | undefined>;
  function disableEndpoint(id: string): Promise<void>;
  function readOrder(request: Request): Promise<Order>;
  function importOrders(shop: string): Promise<void>;
  function importProducts(shop: string): Promise<void>;
  function askModel(text: string): Promise<{ tokens: number }>;
  function callCrm(account: string): Promise<Response>;
  function sendMail(key: string | undefined, to: string, options?: object): Promise<void>;
  function mailDigest(userId: string, comments: object[], idempotencyKey: string): Promise<void>;
  function updateIndex(ids: string[], options: object): Promise<{ missing: string[] }>;
  function reserve(order: { orderId: string }): Promise<void>;
  function createAccount(): Promise<void>;
  function deleteAccount(): Promise<void>;
  function createInvoice(orderId: string): Promise<string>;
  function createAndSendReport(): Promise<void>;
  function notify(event: unknown, options: { idempotencyKey: string | undefined }): Promise<void>;
  const Sentry: { captureException(error: unknown, hint: object): void };
  const bookTrip: JobFor<{ tripId: string }>;
  const refundTrip: JobFor<undefined>;
  const bookings: Set<string>;
  const agency: {
    book(what: string, trip: object, idempotencyKey: string): Promise<{ id: string }>;
    find(idempotencyKey: string): Promise<{ id: string } | undefined>;
    cancel(id: string): Promise<void>;
    countSeats(): Promise<number>;
  };
  const bank: {
    answer: string;
    charges: Charge[];
    charge(order: object, options?: { idempotencyKey: string }): Promise<Charge>;
    refund(id: string, options?: { idempotencyKey: string }): Promise<void>;
    find(idempotencyKey: string): Promise<Charge | undefined>;
  };
  const chats: {
    find(id: string): Promise<{ owner: string; messages: never[]; version: number }>;
    save: (chat: object) => Promise<void>;
    countTurn(user: string): Promise<number>;
    generateAndSaveTitle(id: string, messages: object[]): Promise<string>;
  };
  const addresses: string[];

  // Another service
  const client: leaseholdClient.Client;
  const received: { readonly event: leaseholdInbox.ReceivedEvent };
  const { signal }: AbortController;
  function saveChange(tx: object, version: number, change: unknown): Promise<void>;
  function createReport(payload: unknown, options: { signal: AbortSignal }): Promise<object>;
  function loadEverything(): Promise<void>;
  function show(...news: unknown[]): void;
}
