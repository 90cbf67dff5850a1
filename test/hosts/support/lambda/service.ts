/** The stack of `infra/aws/` on this machine: its bundle, its two functions and its secret. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { ROOT } from '../../../../infra/generate/source-files.ts';
import { AUTH_SECRET, type Host, type Settings } from '../host.ts';
import { startCloud } from './cloud.ts';
import { openFunctionUrl, type LambdaDeployment } from './host.ts';
import { samBuild } from './sam.ts';
import { readTemplate, TEMPLATE_PATH } from './template.ts';

/** A test passes these with its settings. */
export interface StackOptions {
  readonly apiTimeoutMs?: number;
  readonly workerTimeoutMs?: number;
  /** Where the secrets are. Default: `secretsmanager`. */
  readonly store?: 'secretsmanager' | 'ssm';
}

export interface ServiceDeployment extends LambdaDeployment {
  /** The folder of the bundle. */
  readonly folder: string;
}

export const WORKER = 'leasehold-worker';
const SECRET = 'arn:aws:secretsmanager:eu-west-1:123456789012:secret:leasehold-AbCdEf';
const PARAMETERS = '/leasehold/live';

/** What the template sets. */
const STACK_VARIABLES = {
  LEASEHOLD_WORKER_FUNCTION: WORKER,
  LEASEHOLD_RECURSIVE_LOOP: 'Allow',
  WAKE_ROLE_ARN: 'arn:aws:iam::123456789012:role/leasehold-SchedulerRole-1A2B',
};

export const serviceOnLambda: Pick<Host<ServiceDeployment>, 'install'> = {
  install: async () => {
    await promisify(execFile)('npm', ['run', 'service'], { cwd: ROOT });
    const { folder, remove } = await samBuild(TEMPLATE_PATH);
    return { start: (settings) => deploy(folder, settings), remove };
  },
};

async function deploy(folder: string, settings: Settings & StackOptions) {
  const { apiTimeoutMs = 30_000, workerTimeoutMs = 60_000, store = 'secretsmanager' } = settings;
  const cloud = await startCloud({ retriesMs: [50, 100] });
  const secrets = { DATABASE_URL: settings.databaseUrl, LEASEHOLD_AUTH_SECRET: AUTH_SECRET };
  if (store === 'secretsmanager') cloud.secrets.set(SECRET, JSON.stringify(secrets));
  else {
    for (const [name, value] of Object.entries(secrets)) {
      cloud.secrets.set(`${PARAMETERS}/${name}`, value);
    }
  }

  const lines: string[] = [];
  const { Resources } = readTemplate();
  const deployFunction = (name: string, resource: string, timeoutMs: number) =>
    cloud.deploy({
      name,
      folder,
      handler: Resources[resource]?.Properties['Handler'] as string,
      recursiveLoop: 'Allow',
      timeoutMs,
      log: (line) => void lines.push(line),
      env: {
        ...STACK_VARIABLES,
        LEASEHOLD_SECRETS: `${store}:${store === 'ssm' ? PARAMETERS : SECRET}`,
        ...settings.variables,
      },
    });
  const web = deployFunction('leasehold-api', 'ApiFunction', apiTimeoutMs);
  const work = deployFunction(WORKER, 'WorkerFunction', workerTimeoutMs);
  return { ...(await openFunctionUrl(cloud, web, work, lines)), isService: true, folder };
}
