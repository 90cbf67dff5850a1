/** `leasehold/hyperdrive`: connects a Cloudflare Worker to any Postgres. */
export { hyperdrive } from '../platforms/cloudflare/hyperdrive.ts';
