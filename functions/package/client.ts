/** `leasehold/client`: adds jobs from other services, over HTTP, as plain JSON, and watches one job. */
export { createClient } from '../../shared/client/client.ts';
export type { Client } from '../../shared/client/client.ts';
export type { ClientOptions } from '../../shared/client/connection.ts';
export { LeaseholdApiError } from '../../shared/client/connection.ts';
export { watch } from '../../shared/client/lazy-watch.ts';
export type { WatchedJob, WatchError, WatchOptions } from '../../shared/client/watch.ts';
export type { WatchToken } from '../../shared/output/tokens.ts';
