/** `leasehold/mcp`: lets AI agents claim and complete jobs. */
export { mcp } from '../extensions/mcp.ts';
