/** `leasehold/client`: adds jobs from other services, over HTTP, as plain JSON. */
export { createClient } from '../../shared/client/client.ts';
export type { Client } from '../../shared/client/client.ts';
export type { ClientOptions } from '../../shared/client/connection.ts';
export { LeaseholdApiError } from '../../shared/client/connection.ts';
