/** One stack, deployed with SAM from the example app's template. The front wakes the worker through `LEASEHOLD_WORKER_FUNCTION`. */
import { ENTRY } from '../support/lambda/host.ts';
import { readTemplate } from '../support/lambda/template.ts';
import type { Node } from '../support/lambda/template.ts';
import type { Run } from './database.ts';
import { advise, allow, MAX_CONCURRENCY, VARIABLES } from './host.ts';
import type { Host, Shell } from './host.ts';

interface Stack {
  readonly StackStatus: string;
  readonly Outputs?: readonly { readonly OutputKey: string; readonly OutputValue: string }[];
}

/** Leasehold leaves the rest of the account's quota to other functions. So a new account, whose quota is 10, runs four jobs. */
const WORKERS_SHARE = 0.4;

export const lambda: Host = {
  packages: ['@aws-sdk/client-lambda@3', '@aws-sdk/client-scheduler@3', 'esbuild@0.28'],

  findAccount: async ({ exec }) => {
    await exec(['sam', '--version']).catch(advise('Install the AWS SAM CLI.'));
    await exec(['aws', '--version']).catch(advise('Install the AWS CLI.'));
    // The region comes first, because without one the check of the login can fail too, and would give the wrong advice.
    const region =
      process.env['AWS_REGION'] ||
      process.env['AWS_DEFAULT_REGION'] ||
      (await exec(['aws', 'configure', 'get', 'region']).catch(
        advise("Set AWS_REGION to your database's region."),
      ));
    const whoAmI = ['aws', 'sts', 'get-caller-identity', `--region=${region}`, '--output=json'];
    const identity = await exec(whoAmI).catch(
      advise('Log in with "aws configure", or set AWS_PROFILE.'),
    );
    return `${(JSON.parse(identity) as { Account: string }).Account}/${region}`;
  },

  list: ({ name }) => [
    `the stack ${name}: three functions, two public URLs, their IAM roles, schedules, an event rule and a log group`,
    `the S3 bucket ${name}, for the code`,
  ],

  deploy: async (shell, run, databaseUrl) => {
    const query = '--query=AccountLimit.ConcurrentExecutions';
    const quota = Number(await aws(shell, run, 'lambda', 'get-account-settings', query));
    shell.write({ 'app.ts': ENTRY, 'template.json': JSON.stringify(getTemplate()) });
    await shell.exec(['sam', 'build', '--template-file=template.json', toRegionFlag(run)]);

    // SAM's `--resolve-s3` would create a bucket that all of the account's apps share, and that we could never remove.
    if (!(await hasBucket(shell, run))) await aws(shell, run, 's3', 'mb', `s3://${run.name}`);
    // CloudFormation can't update a stack whose creation has failed.
    const status = (await findStack(shell, run))?.StackStatus;
    if (status && !/^(?:CREATE|UPDATE)_COMPLETE$/.test(status)) await deleteStack(shell, run);
    // Written after the build, which copies the whole folder.
    const values = { DatabaseUrl: databaseUrl, AuthSecret: run.secret, AccountConcurrency: quota };
    const overrides = Object.entries(values).map(([key, value]) => `${key}="${value}"`);
    shell.write({
      'samconfig.toml': `version = 0.1
[default.deploy.parameters]
parameter_overrides = ${JSON.stringify(overrides.join(' '))}
`,
    });
    await shell.exec([
      'sam',
      'deploy',
      `--stack-name=${run.name}`,
      `--s3-bucket=${run.name}`,
      toRegionFlag(run),
      '--capabilities=CAPABILITY_IAM',
      `--config-file=${shell.folder}/samconfig.toml`,
      '--no-confirm-changeset',
      '--no-fail-on-empty-changeset',
    ]);

    const outputs = (await findStack(shell, run))?.Outputs;
    const getUrl = (key: string): string => {
      const output = outputs?.find(({ OutputKey }) => OutputKey === key);
      if (output === undefined) throw new Error(`The stack has no output "${key}".`);
      return new URL(output.OutputValue).origin;
    };
    const concurrency = Math.min(MAX_CONCURRENCY, Math.max(1, Math.floor(quota * WORKERS_SHARE)));
    return { url: getUrl('Api'), frontUrl: getUrl('Front'), concurrency };
  },

  remove: async (shell, run) => {
    if (await findStack(shell, run)) await deleteStack(shell, run);
    if (await hasBucket(shell, run))
      await aws(shell, run, 's3', 'rb', `s3://${run.name}`, '--force');
  },
};

function getTemplate(): object {
  const template = readTemplate('docs/examples/aws-lambda/template.yaml');
  const { Signup: _, Api, ...resources } = template.Resources;
  const common = template.Globals.Function;
  const { Variables } = common['Environment'] as { Variables: Node };
  const web = { ...Api?.Properties, Handler: 'app.web' };
  const [mayInvoke] = (Api?.Properties['Policies'] ?? []) as Node[];
  const front = {
    Policies: [mayInvoke],
    Environment: { Variables: { ROLE: 'front', WAKE_GROUP: '' } },
  };
  return {
    ...template,
    Description: 'The test app of Leasehold. "npm run accept -- lambda --remove" removes it.',
    Globals: {
      Function: {
        ...common,
        CodeUri: '.',
        Environment: { Variables: { ...Variables, ...VARIABLES } },
        // The log groups that Lambda creates by itself would outlive the stack.
        LoggingConfig: { LogGroup: { Ref: 'Logs' } },
      },
    },
    Resources: {
      ...resources,
      Api: { ...Api, Properties: web },
      Front: { ...Api, Properties: { ...web, ...front } },
      Logs: { Type: 'AWS::Logs::LogGroup', Properties: { RetentionInDays: 7 } },
    },
    Outputs: {
      Api: { Value: { 'Fn::GetAtt': ['ApiUrl', 'FunctionUrl'] } },
      Front: { Value: { 'Fn::GetAtt': ['FrontUrl', 'FunctionUrl'] } },
    },
  };
}

/** Bucket names are global, so this looks only among the account's own buckets. */
async function hasBucket(shell: Shell, run: Run): Promise<boolean> {
  const names = await aws(shell, run, 's3api', 'list-buckets', '--query=Buckets[].Name');
  return names.includes(`"${run.name}"`);
}

function findStack(shell: Shell, run: Run): Promise<Stack | undefined> {
  return aws(shell, run, 'cloudformation', 'describe-stacks', `--stack-name=${run.name}`).then(
    (text) => (JSON.parse(text) as { Stacks: Stack[] }).Stacks[0],
    allow(/Stack with id \S+ does not exist/),
  );
}

async function deleteStack(shell: Shell, run: Run): Promise<void> {
  const stack = `--stack-name=${run.name}`;
  await aws(shell, run, 'cloudformation', 'delete-stack', stack);
  await aws(shell, run, 'cloudformation', 'wait', 'stack-delete-complete', stack);
}

function aws({ exec }: Shell, run: Run, ...args: string[]): Promise<string> {
  return exec(['aws', ...args, toRegionFlag(run), '--output=json']);
}

function toRegionFlag({ account }: Run): string {
  return `--region=${account.split('/')[1]}`;
}
