/** `leasehold/neon`: a database of Neon over HTTP, for Lambda, Vercel and other hosts of functions. On Cloudflare, this is the default. */
export { neonOverHttp } from '../../shared/database/neon.ts';
