import { apiDocs } from '../package/api-docs.ts';
import { eventBridge } from '../package/aws-eventbridge.ts';
import { scheduler } from '../package/aws-scheduler.ts';
import { secretsManager } from '../package/aws-secrets-manager.ts';
import { sns } from '../package/aws-sns.ts';
import { ssm } from '../package/aws-ssm.ts';
import { leasehold } from '../package/lambda.ts';
import { mcp } from '../package/mcp.ts';
import { metrics } from '../package/metrics.ts';
import { nats } from '../package/nats.ts';
import { neonOverHttp } from '../package/neon.ts';
import { relay } from '../package/relay.ts';
import { lambdaLogger } from '../platforms/aws/leasehold.ts';
import { JOBS } from './all-jobs.ts';

/** Leasehold as a service of its own, on AWS Lambda. `infra/aws/template.yaml` deploys it. */
export const { api, stream, work } = leasehold({
  jobs: JOBS,
  path: '/',
  database: neonOverHttp,
  use: [apiDocs, mcp, metrics, nats, relay, eventBridge, scheduler, secretsManager, sns, ssm],
  // The alarms of the stack count events in the log.
  logger: lambdaLogger,
});
