/**
 * Vercel on this machine, for a Next.js build. It enforces what `next start` does not:
 *
 * - An instance is frozen while no invocation is open. An invocation lasts until its response and its `after` have ended.
 * - An instance is killed when one of its invocations reaches `maxDuration`.
 * - In a chain of requests of functions to their own project, the fourth is rejected with 508. Vercel documents no number; its users
 *   report the fourth or fifth.
 * - The URL of a single deployment is protected. Only the production domain is open.
 * - A route with a trigger in `vercel.json` has no URL. A message goes to the deployment that sent it, also if that is an old one.
 *   Sources: https://vercel.com/docs/queues/concepts, and `deploymentId` in the README of `@vercel/queue`, which pins each message.
 * - A deployment keeps the variables that it was made with, also after a rollback (https://vercel.com/docs/instant-rollback).
 * - A request with the header `x-deployment-id` goes to that deployment (https://vercel.com/docs/skew-protection).
 */
import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { startLoopbackServer } from '../../../support/loopback-server.ts';
import { startInstance, type Instance } from '../instance.ts';
import { createQueues, type Queues } from './queues.ts';

type Variables = Readonly<Record<string, string>>;

export interface VercelOptions {
  /** Has the build and `vercel.json`. */
  readonly folder: string;
  readonly env: Variables;
  readonly maxDurationMs: number;
  /** How long each call of Queues is on its way. Default: 0. */
  readonly roundTripMs?: number | undefined;
}

export interface Vercel {
  /** The production domain. */
  readonly url: string;
  readonly queues: Queues;
  readonly counts: { invocations: number; open: number; timeouts: number; loops: number };
  /** Whether no invocation is open or about to begin. */
  isIdle(): boolean;
  /** What all instances have printed. */
  output(): string;
  /** Calls the crons of `vercel.json` once, and returns the statuses. */
  cron(): Promise<number[]>;
  /** Deploys the build again with more variables, and gives it the production domain. Returns the deployment's id. */
  deploy(env?: Variables): string;
  /** Gives the production domain to an earlier deployment. */
  rollBack(id: string): void;
  /** From now on, requests to this path are redirected, as by middleware that wants a sign-in. */
  redirect(path: string): void;
  /** Kills all instances. The next request starts a new one. */
  crash(): Promise<void>;
  /** Kills all instances and drops their messages, so that nothing starts them again. */
  deleteDeployments(): Promise<void>;
  close(): Promise<void>;
}

interface Deployment {
  readonly id: string;
  readonly env: Variables;
  instance?: Instance | undefined;
}

const PRODUCTION_HOST = 'app.vercel.app';
const MAX_CHAIN = 4;
export const OIDC_TOKEN = `e30.${Buffer.from('{"exp":4102444800}').toString('base64url')}.emulator`;

const VercelJson = z.object({
  crons: z.array(z.object({ path: z.string() })).default([]),
  functions: z
    .record(
      z.string(),
      z.object({ experimentalTriggers: z.array(z.object({ topic: z.string() })) }),
    )
    .default({}),
});

export async function startVercel({
  folder,
  env,
  maxDurationMs,
  roundTripMs,
}: VercelOptions): Promise<Vercel> {
  const config = VercelJson.parse(JSON.parse(readFileSync(join(folder, 'vercel.json'), 'utf8')));
  const consumers = Object.entries(config.functions).map(([file, { experimentalTriggers }]) => ({
    path: file.replaceAll(/^app|\/route\.\w+$/g, ''),
    topics: experimentalTriggers.map(({ topic }) => topic),
  }));
  const edge = await startLoopbackServer();
  const url = edge.url('');
  const counts = { invocations: 0, open: 0, timeouts: 0, loops: 0 };
  const deployments: Deployment[] = [];
  const pushKey = randomUUID();
  const project = `prj_${randomUUID()}`;
  const redirected = new Set<string | undefined>();
  let deploys = 0;
  let production = '';
  let output = '';
  let isClosed = false;

  const queues = createQueues(OIDC_TOKEN, async ({ topic, deployment, body }, headers) => {
    const consumer = consumers.find(({ topics }) => topics.includes(topic));
    const routing = { 'x-forwarded-host': `${deployment}.vercel.app`, 'x-push-key': pushKey };
    await fetch(`${url}${consumer?.path}`, {
      method: 'POST',
      body,
      headers: { ...headers, ...routing },
    })
      .then((response) => response.arrayBuffer())
      .catch(() => undefined); // Without an acknowledgement, the message comes again.
  });

  const route = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const { headers } = request;
    const host = String(headers['x-forwarded-host'] ?? PRODUCTION_HOST);
    if (host.endsWith('.vercel-queue.com')) {
      if (roundTripMs) await sleep(roundTripMs);
      return await queues.serve(request, response);
    }
    const wanted =
      host === PRODUCTION_HOST ? (headers['x-deployment-id'] ?? production) : undefined;
    const deployment = deployments.find(({ id }) => id === wanted || host === `${id}.vercel.app`);
    const reject = (status: number): void => void response.writeHead(status).end();
    if (deployment === undefined || isClosed) return reject(404);
    if (headers['x-push-key'] !== pushKey) {
      if (consumers.some(({ path }) => path === request.url)) return reject(404);
      const bypass = deployment.env['VERCEL_AUTOMATION_BYPASS_SECRET'] ?? pushKey;
      if (host !== PRODUCTION_HOST && headers['x-vercel-protection-bypass'] !== bypass)
        return reject(401);
      if (redirected.has(request.url)) return void response.writeHead(307, { location: '/' }).end();
    }
    const chain = `${String(headers['x-vercel-id'] ?? '')}iad1::`;
    if (chain.split('::').length - 1 > MAX_CHAIN) {
      counts.loops += 1;
      return reject(508);
    }
    headers['x-vercel-id'] = chain;
    headers['x-vercel-oidc-token'] = OIDC_TOKEN;
    if (deployment.instance?.isAlive() !== true) {
      deployment.instance = startInstance(
        join(import.meta.dirname, 'instance.ts'),
        { cwd: folder, env: deployment.env },
        (text) => (output += text),
      );
    }
    counts.invocations += 1;
    counts.open += 1;
    const outcome = await deployment.instance.invoke(request, response, maxDurationMs);
    counts.open -= 1;
    if (outcome === 'timeout') counts.timeouts += 1;
  };
  edge.serve((request, response) => void route(request, response).catch(() => response.destroy()));

  const deploy = (more: Variables = {}): string => {
    const id = `dpl-${(deploys += 1)}`;
    const system = {
      NODE_ENV: 'production',
      NEXT_TELEMETRY_DISABLED: '1',
      EMULATOR_URL: url,
      VERCEL: '1',
      VERCEL_ENV: 'production',
      VERCEL_REGION: 'iad1',
      VERCEL_PROJECT_ID: project,
      VERCEL_DEPLOYMENT_ID: id,
      VERCEL_URL: `${id}.vercel.app`,
      VERCEL_PROJECT_PRODUCTION_URL: PRODUCTION_HOST,
    };
    deployments.push({ id, env: { ...system, ...env, ...more } });
    return (production = id);
  };
  const kill = async (list: readonly Deployment[]): Promise<void> => {
    await Promise.all(list.map(async ({ instance }) => await instance?.kill()));
  };
  deploy();
  return {
    url,
    queues,
    counts,
    isIdle: () => counts.open === 0 && queues.isIdle(),
    output: () => output,
    cron: async () => {
      const secret = deployments.find(({ id }) => id === production)?.env['CRON_SECRET'];
      const headers = secret ? { authorization: `Bearer ${secret}` } : {};
      return await Promise.all(
        config.crons.map(async ({ path }) => {
          const response = await fetch(`${url}${path}`, { headers });
          await response.arrayBuffer();
          return response.status;
        }),
      );
    },
    deploy,
    rollBack: (id) => void (production = id),
    redirect: (path) => void redirected.add(path),
    crash: () => kill(deployments),
    deleteDeployments: () => {
      for (const { id } of deployments) queues.drop(id);
      return kill(deployments.splice(0));
    },
    close: async () => {
      isClosed = true;
      queues.close();
      await kill(deployments);
      await edge.close();
    },
  };
}
