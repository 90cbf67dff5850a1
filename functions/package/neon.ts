/** `leasehold/neon`: connects to Neon over HTTP from Lambda, Vercel and other serverless hosts. On Cloudflare, this is the default. */
export { neonOverHttp } from '../../shared/database/neon.ts';
