/** Two Next.js projects, deployed with Vercel's CLI. The worker uses Queues, and the front wakes it through `wakeUrl`. */
import { FILES, PACKAGES } from '../support/vercel/host.ts';
import type { Run } from './database.ts';
import { advise, allow, MAX_CONCURRENCY, VARIABLES } from './host.ts';
import type { Host, Shell, Variables } from './host.ts';

const NOT_FOUND = /\(404\)/;
/** A team's defaults for new projects may differ in both. */
const PROJECT_SETTINGS = {
  // The checks count on its limit of 300 seconds, and on instances that serve several requests.
  resourceConfig: { fluid: true },
  // Deployment Protection would show a login page to the checks, and to the front when it wakes the worker.
  ssoProtection: null,
};

export const vercel: Host = {
  // Vercel refuses to deploy a Next.js with a known vulnerability, so a pinned version would stop working one day.
  packages: PACKAGES.map((one) => one.replace(/^((?:next|react|react-dom)@\d+)\..*/, '$1')),

  findAccount: async ({ exec }) => {
    const user = await exec(['vercel', 'whoami', '--format=json']).catch(
      advise('Install the latest CLI with "npm i -g vercel", and log in with "vercel login".'),
    );
    const { team } = JSON.parse(user) as { team?: { id: string } | null };
    if (!team) throw new Error('Choose a team with "vercel switch".');
    return team.id;
  },

  list: ({ name }) =>
    [name, `${name}-front`].map(
      (one) => `the public project ${one}, with its variables and deployments`,
    ),

  deploy: async (shell, run, databaseUrl) => {
    // The probe is for the emulator's own tests, and would fetch any URL for anybody.
    const { 'app/probe/route.js': _, 'vercel.json': config, ...files } = FILES;
    const { functions } = JSON.parse(config) as { functions: object };
    const common = { ...VARIABLES, DATABASE_URL: databaseUrl, LEASEHOLD_AUTH_SECRET: run.secret };
    shell.write({ ...files, 'vercel.json': JSON.stringify({ functions }) });
    const url = await deployProject(shell, run, run.name, {
      ...common,
      WITH_QUEUES: '1',
      CRON_SECRET: `cron-${run.secret}`,
    });
    shell.write({ 'vercel.json': '{}' });
    const frontUrl = await deployProject(shell, run, `${run.name}-front`, {
      ...common,
      ROLE: 'front',
      WAKE_URL: `${url}/leasehold`,
    });
    return { url, frontUrl, concurrency: MAX_CONCURRENCY };
  },

  remove: async ({ exec }, run) => {
    // The CLI can't ask for confirmation without a terminal, and we have already asked.
    const flags = ['--method=DELETE', '--dangerously-skip-permissions', `--scope=${run.account}`];
    for (const name of [`${run.name}-front`, run.name])
      await exec(['vercel', 'api', `/v9/projects/${name}`, '--silent', ...flags]).catch(
        allow(NOT_FOUND),
      );
  },
};

/** Returns the production domain's URL, which stays the same from one deployment to the next. */
async function deployProject({ exec }: Shell, run: Run, name: string, variables: Variables) {
  const scope = `--scope=${run.account}`;
  const api = async <Result>(path: string, body?: object, method = 'POST'): Promise<Result> => {
    const flags = body ? [`--method=${method}`, '--input=-'] : [];
    const command = ['vercel', 'api', path, scope, ...flags];
    return JSON.parse(await exec(command, body && { input: JSON.stringify(body) })) as Result;
  };
  const { id } =
    (await api<{ id: string }>(`/v9/projects/${name}`).catch(allow(NOT_FOUND))) ??
    (await api<{ id: string }>('/v11/projects', { name, framework: 'nextjs' }));
  await api(`/v9/projects/${id}`, PROJECT_SETTINGS, 'PATCH');
  for (const [key, value] of Object.entries(variables)) {
    const type = /SECRET|DATABASE/.test(key) ? 'sensitive' : 'encrypted';
    await api(`/v10/projects/${id}/env?upsert=true`, { key, value, type, target: ['production'] });
  }
  const env = { VERCEL_ORG_ID: run.account, VERCEL_PROJECT_ID: id };
  await exec(['vercel', 'deploy', '--prod', '--yes', scope], { env });
  const { domains } = await api<{ domains: { name: string }[] }>(`/v9/projects/${id}/domains`);
  if (domains[0] === undefined) throw new Error(`The project ${name} has no domain.`);
  return `https://${domains[0].name}`;
}
