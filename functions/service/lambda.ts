import { leasehold } from '../package/lambda.ts';
import { LAMBDA_OPTIONS } from './lambda-options.ts';

/** Leasehold as a standalone service on AWS Lambda, deployed by `infra/aws/template.yaml`. */
export const { api, stream, work } = leasehold(LAMBDA_OPTIONS);
