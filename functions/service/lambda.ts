import { leasehold } from '../package/lambda.ts';
import { LAMBDA_OPTIONS } from './lambda-options.ts';

/** Leasehold as a service of its own, on AWS Lambda. `infra/aws/template.yaml` deploys it. */
export const { api, stream, work } = leasehold(LAMBDA_OPTIONS);
