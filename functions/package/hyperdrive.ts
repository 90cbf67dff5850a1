/** `leasehold/hyperdrive`: connects a Cloudflare Worker to any Postgres database. */
export { hyperdrive } from '../platforms/cloudflare/hyperdrive.ts';
