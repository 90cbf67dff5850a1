/** `leasehold/lambda`: jobs in AWS Lambda. */
export { leasehold } from '../platforms/aws/leasehold.ts';
export type { LambdaJobs, LambdaOptions } from '../platforms/aws/leasehold.ts';
export type { Visitor } from '../http/route.ts';
