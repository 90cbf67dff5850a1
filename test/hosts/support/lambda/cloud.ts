/**
 * An account of AWS on this machine. Its functions reach it over HTTP with the real SDKs: asynchronous invocations, schedules
 * and secrets. It enforces the account's quota and the detection of loops. `limits.test.ts` shows that each limit bites.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { text } from 'node:stream/consumers';

import { webClock } from '../../../../shared/lib/web-ports.ts';
import { createSchedulerService } from './scheduler-service.ts';
import type { SchedulerService, StoredSchedule } from './scheduler-service.ts';
import { startLoopbackServer } from '../../../support/loopback-server.ts';
import { createLambdaFunction } from './lambda-function.ts';
import type { LambdaFunction, LambdaFunctionOptions } from './lambda-function.ts';

/** Lambda stops a chain of invocations after about so many. */
const MAX_DEPTH = 16;
/** Lambda tries a throttled event again after a second, and doubles the pause up to five minutes. */
const THROTTLED_MS = { first: 1000, longest: 300_000 };

export interface CloudOptions {
  /** How many invocations the account may run at once. Default: 1,000. A new account has 10. */
  readonly quota?: number;
  /** The pauses before the retries of a failed event. Default: one and two minutes, as on Lambda. */
  readonly retriesMs?: readonly number[];
  /** How late Scheduler runs a schedule. Default: 59 s, the most that it promises. */
  readonly schedulerLateMs?: number;
  /** How often an accepted event is delivered. AWS promises at least once. Default: once. */
  readonly copies?: (event: unknown) => number;
  /** How long each call of an API is on its way. Default: 0. */
  readonly roundTripMs?: number | undefined;
}

export interface FunctionOptions extends LambdaFunctionOptions {
  readonly name: string;
  /** `RecursiveLoop` of the template. Default: `Terminate`. */
  readonly recursiveLoop?: 'Allow' | 'Terminate';
}

interface Accepted {
  readonly name: string;
  readonly event: unknown;
  readonly depth: number;
}

export interface Cloud {
  /** The endpoint of all services. */
  readonly url: string;
  /** Creates a function. If the account's quota is used up, its `invoke` returns `throttled`. */
  deploy(options: FunctionOptions): LambdaFunction;
  readonly scheduler: SchedulerService;
  /** Events that failed in every attempt, or that were stopped as a loop. */
  readonly deadLetters: readonly unknown[];
  /** The accepted asynchronous invocations. */
  readonly invocations: readonly Accepted[];
  /** The names that no function may invoke. To IAM, `work` and its alias `work:live` differ. */
  readonly denied: Set<string>;
  /** How many invocations of any kind have begun. */
  billed(): number;
  /** The length of the longest chain of invocations. */
  readonly deepest: number;
  /** Each limit that a function has run into, in words. */
  readonly violations: readonly string[];
  /** Values of secrets and parameters, by name. */
  readonly secrets: Map<string, string>;
  /** Accepts an event at once, and retries it if it is throttled or fails. */
  invokeAsync(name: string, event: unknown, depth?: number): void;
  /** Runs the earliest schedule as if its time had come, and deletes it. */
  runNextSchedule(): void;
  /** Waits until no event is running or waiting for a retry. */
  settled(): Promise<void>;
  /** Also ends all containers. */
  close(): Promise<void>;
}

export async function startCloud(options: CloudOptions = {}): Promise<Cloud> {
  const { quota = 1000, retriesMs = [60_000, 120_000], schedulerLateMs = 59_000 } = options;
  const server = await startLoopbackServer();
  const functions = new Map<string, LambdaFunction & Pick<FunctionOptions, 'recursiveLoop'>>();
  const deadLetters: unknown[] = [];
  const violations: string[] = [];
  const invocations: Accepted[] = [];
  const denied = new Set<string>();
  const secrets = new Map<string, string>();
  const underway = new Set<Promise<void>>();
  const timers = new Set<NodeJS.Timeout>();
  let billed = 0;

  const deploy = ({ name, recursiveLoop = 'Terminate', ...rest }: FunctionOptions) => {
    const env = { ...runtimeVariables(name, server.url('')), ...rest.env };
    const created = createLambdaFunction({ ...rest, env });
    const { invoke } = created;
    const invokeWithinQuota: LambdaFunction['invoke'] = async (event, depth) => {
      if ([...functions.values()].reduce((sum, { running }) => sum + running, 0) >= quota) {
        violations.push(`${name} was throttled: the account runs ${quota} functions at a time.`);
        return { kind: 'throttled' };
      }
      billed += 1;
      const outcome = await invoke(event, depth);
      if (outcome.kind === 'timed_out') violations.push(`${name} timed out.`);
      return outcome;
    };
    const deployed = Object.assign(created, { invoke: invokeWithinQuota, recursiveLoop });
    functions.set(name, deployed);
    return deployed;
  };

  /** Never resolves after `close`. */
  const pause = (ms: number): Promise<void> =>
    new Promise((resolve) => {
      timers.add(setTimeout(resolve, Math.min(ms, 2 ** 31 - 1)).unref());
    });
  const deliver = async (name: string, event: unknown, depth: number): Promise<void> => {
    const target = functions.get(name);
    if (target === undefined) throw new Error(`The account has no function "${name}".`);
    // The sender has got its 202, so it never learns of this.
    if (depth > MAX_DEPTH && target.recursiveLoop !== 'Allow') {
      violations.push(`${name} was stopped as a recursive loop.`);
      return void deadLetters.push(event);
    }
    for (const wait of [0, ...retriesMs]) {
      if (wait > 0) await pause(wait);
      let outcome = await target.invoke(event, depth);
      for (let ms = THROTTLED_MS.first; outcome.kind === 'throttled'; ms *= 2) {
        await pause(Math.min(ms, THROTTLED_MS.longest));
        outcome = await target.invoke(event, depth);
      }
      if (outcome.kind === 'returned' || outcome.kind === 'streamed') return;
    }
    deadLetters.push(event);
  };
  /** A schedule starts a new chain. */
  const runSchedule = (schedule: StoredSchedule, fields = {}): void => {
    if (scheduler.schedules.get(schedule.name) !== schedule) return;
    scheduler.schedules.delete(schedule.name);
    const target = schedule.input['Target'] as { readonly Arn: string; readonly Input: string };
    const event = { ...(JSON.parse(target.Input) as object), ...fields };
    cloud.invokeAsync(target.Arn.replace(/^.*:function:/, ''), event);
  };
  const scheduler = createSchedulerService({
    groups: ['leasehold'],
    clock: webClock,
    onCreated: (schedule) =>
      void pause(schedule.at + schedulerLateMs - Date.now()).then(() => runSchedule(schedule)),
  });

  const serve = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    if (options.roundTripMs) await pause(options.roundTripMs);
    const invoked = /^\/2015-03-31\/functions\/([^/]+)\/invocations$/.exec(request.url ?? '');
    const operation = request.headers['x-amz-target'];
    if (invoked !== null) {
      const depth = depthOf(request) + 1;
      const event = JSON.parse(await text(request)) as unknown;
      if (request.headers['x-amz-invocation-type'] !== 'Event') {
        return answer(response, 400, {}, 'InvalidParameterValueException');
      }
      const name = decodeURIComponent(invoked[1] ?? '');
      if (denied.has(name)) return answer(response, 403, {}, 'AccessDeniedException');
      if (!functions.has(name)) return answer(response, 404, {}, 'ResourceNotFoundException');
      cloud.invokeAsync(name, event, depth);
      return answer(response, 202);
    }
    if (operation === 'secretsmanager.GetSecretValue') {
      const { SecretId: id } = JSON.parse(await text(request)) as { readonly SecretId: string };
      const value = secrets.get(id);
      return value === undefined
        ? answer(response, 400, { __type: 'ResourceNotFoundException' })
        : answer(response, 200, { Name: id, SecretString: value });
    }
    if (operation === 'AmazonSSM.GetParametersByPath') {
      const { Path: path } = JSON.parse(await text(request)) as { readonly Path: string };
      const found = [...secrets].filter(([name]) => name.startsWith(`${path}/`));
      return answer(response, 200, {
        Parameters: found.map(([Name, Value]) => ({ Name, Value, Type: 'SecureString' })),
      });
    }
    return await scheduler.serve(request, response);
  };

  server.serve((request, response) => {
    serve(request, response).catch(() => response.destroy());
  });

  const cloud: Cloud = {
    url: server.url(''),
    deploy,
    scheduler,
    deadLetters,
    invocations,
    denied,
    violations,
    billed: () => billed,
    get deepest() {
      return Math.max(0, ...invocations.map(({ depth }) => depth));
    },
    secrets,
    invokeAsync: (name, event, depth = 1) => {
      invocations.push({ name, event, depth });
      for (let copy = 0; copy < (options.copies?.(event) ?? 1); copy += 1) {
        const delivery = deliver(name, event, depth).finally(() => underway.delete(delivery));
        underway.add(delivery);
      }
    },
    runNextSchedule: () => {
      const [next] = [...scheduler.schedules.values()].toSorted((a, b) => a.at - b.at);
      if (next !== undefined) runSchedule(next, { at: Date.now() });
    },
    settled: async () => {
      while (underway.size > 0) await Promise.all(underway);
    },
    close: async () => {
      await server.close();
      await Promise.all([...functions.values()].map((one) => one.close()));
      for (const timer of timers) clearTimeout(timer);
    },
  };
  return cloud;
}

/** What Lambda sets in each container. The endpoint leads the SDKs to this machine. */
function runtimeVariables(name: string, endpoint: string): Record<string, string> {
  return {
    AWS_REGION: 'eu-west-1',
    AWS_ACCESS_KEY_ID: 'key',
    AWS_SECRET_ACCESS_KEY: 'secret',
    AWS_LAMBDA_FUNCTION_NAME: name,
    AWS_LAMBDA_FUNCTION_VERSION: '$LATEST',
    AWS_ENDPOINT_URL: endpoint,
  };
}

/** The SDK forwards the trace header that the runtime put into its environment. Lambda counts from 0 there. */
function depthOf(request: IncomingMessage): number {
  const trace = request.headers['x-amzn-trace-id'];
  return Number(/Lineage=\d+:\w+:(\d+)/.exec(String(trace))?.[1] ?? -1) + 1;
}

function answer(response: ServerResponse, status: number, body: object = {}, error?: string): void {
  response.writeHead(status, {
    'content-type': 'application/x-amz-json-1.1',
    ...(error === undefined ? {} : { 'x-amzn-errortype': error }),
  });
  response.end(JSON.stringify(body));
}
