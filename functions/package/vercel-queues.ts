/** `leasehold/vercel-queues`: lets Vercel Queues wake a Next.js app. */
export { vercelQueues } from '../platforms/serverless/vercel-queues.ts';
