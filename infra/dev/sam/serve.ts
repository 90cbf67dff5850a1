/**
 * `leasehold sam` runs a SAM template's Node functions on this machine, without Docker or AWS.
 *
 * 1. stack.ts reads the template (template.ts), builds each function (build.ts), and does both again
 *    after a save.
 * 2. This file turns HTTP requests into events (http.ts), which run in threads (containers.ts).
 * 3. The real AWS SDK sends its requests to aws.ts, because of the endpoint variables in
 *    environment.ts. So the library doesn't know about any of this, and a deployed bundle has no
 *    emulator that could be switched on.
 */
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { setTimeout as pause } from 'node:timers/promises';

import { isLoopback } from '../../../shared/lib/http.ts';
import { findRunningDev } from '../state-folder.ts';
import { LocalAws } from './aws.ts';
import { selectProfile } from './environment.ts';
import { ANY_PATH, bySpecificity, matchRoute, respond, toEvent, writeHead } from './http.ts';
import { Stack } from './stack.ts';
import type { StackOptions } from './stack.ts';
import { servesDashboard } from './template.ts';
import type { Route, SamFunction } from './template.ts';

const TICK_MS = 60_000;
const PARENT_CHECK_MS = 500;

interface Options extends StackOptions {
  readonly port: number;
  /** The AWS profile with which functions may call other services. */
  readonly profile?: string | undefined;
}

interface Target extends Route {
  /** The function's logical id. */
  readonly id: string;
}

type Handle = (
  request: IncomingMessage,
  body: Buffer,
  response: ServerResponse,
) => Promise<unknown>;

/**
 * Serves until `leasehold dev` is gone. The caller must then end the process.
 *
 * @throws if the template or the profile is invalid, or the port is taken
 */
export async function serveTemplate(options: Options): Promise<void> {
  const { folder, port, env, print } = options;
  const devEnded = waitForDevToEnd(folder);
  Object.assign(process.env, { TZ: 'UTC' }); // as on Lambda
  const profile = options.profile === undefined ? undefined : selectProfile(options.profile, env);
  // Only our functions know this path, so no web page can invoke one.
  const secret = randomBytes(16).toString('hex');
  const getEndpoint = (caller: string): string => `http://127.0.0.1:${awsPort}/${secret}/${caller}`;
  const stack = new Stack(options, { profile, getEndpoint });
  const aws = new LocalAws(stack, print);
  const awsPort = await listen(0, async ({ url = '', headers }, body, response) => {
    const [, given, caller = '', path = ''] = /^\/(\w+)\/(\w+)(.*)/.exec(url) ?? [];
    if (given !== secret) return response.writeHead(403).end();
    return await aws.answer({ caller, path, headers, body: body.toString() }, response);
  });

  const dashboard = URL.parse(env['LEASEHOLD_URL'] ?? '')?.pathname ?? '/leasehold';
  const listTargets = (): Target[] => toTargets(stack.template.functions, dashboard);
  await listen(port, route(stack, listTargets)).catch((cause: unknown) => {
    const message = `Port ${port} is in use. Choose another: npx leasehold dev -- leasehold sam --port ${port + 1000}`;
    throw new Error(message, { cause });
  });

  const urlPorts = new Map<string, number>();
  let printed: string[] = [];
  await stack.start(async () => {
    const withUrl = stack.template.functions.filter(
      (one) => one.properties.FunctionUrlConfig && !servesDashboard(one),
    );
    for (const { id } of withUrl.filter((one) => !urlPorts.has(one.id))) {
      const handle = route(stack, () => [{ ...ANY_PATH, id }]);
      urlPorts.set(
        id,
        await listen(port + 1 + urlPorts.size, handle).catch(() => listen(0, handle)),
      );
    }
    const lines = [
      ...listTargets().map((target) => describe(target, port)),
      ...withUrl.map(({ id }) => describe({ ...ANY_PATH, id }, urlPorts.get(id))),
    ];
    for (const line of lines) if (!printed.includes(line)) print(line);
    printed = lines;
    aws.tick(); // declares the crons and listeners, like the wake-up after a real deploy
  });
  if (profile) print(`functions call AWS with the profile "${options.profile}"`);
  print('your functions are running, and reload when you save');
  setInterval(() => aws.tick(), TICK_MS);
  await devEnded;
}

/** If `leasehold dev` is killed, we get no signal. A package manager may stand between us. */
async function waitForDevToEnd(folder: string): Promise<void> {
  const { ppid } = process;
  const isAnnounced = findRunningDev(folder) !== undefined;
  while (process.ppid === ppid && (!isAnnounced || findRunningDev(folder)))
    await pause(PARENT_CHECK_MS);
}

/** Returns the routes of the main port, with the most specific first. */
function toTargets(functions: readonly SamFunction[], dashboard: string): Target[] {
  const own = functions.flatMap(({ id, routes }) => routes.map((one) => ({ ...one, id })));
  // `leasehold dev` links to this port, so the dashboard is here even if it has a function URL.
  const api = functions.find((one) => one.properties.FunctionUrlConfig && servesDashboard(one));
  const paths = [dashboard, `${dashboard}/{proxy+}`];
  const added = api ? paths.map((path) => ({ ...ANY_PATH, path, id: api.id })) : [];
  return [...own, ...added].toSorted(bySpecificity);
}

function describe({ id, method, path }: Target, port: number | undefined): string {
  return `${id}: ${method} http://localhost:${port}${path === '$default' ? '/' : path}`;
}

function route(stack: Stack, listTargets: () => Target[]): Handle {
  return async (request, body, response) => {
    await stack.settled();
    const targets = listTargets();
    const target = targets.find((one) => matchRoute(one, request));
    if (target === undefined) {
      const lines = targets.map((one) => describe(one, request.socket.localPort));
      return fail(response, 404, ['No route matches. There are:', ...lines].join('\n'));
    }
    try {
      const json = await stack.invoke(target.id, toEvent(request, body, target), (chunk, head) => {
        try {
          if (!response.headersSent) writeHead(response, head);
          response.write(chunk);
        } catch (error) {
          fail(response, 502, `${target.id} failed: ${String(error)}`);
        }
      });
      return response.headersSent ? response.end() : respond(response, json, target);
    } catch (error) {
      return fail(response, 502, `${target.id} failed: ${String(error)}`);
    }
  };
}

/** Returns the port. */
async function listen(port: number, handle: Handle): Promise<number> {
  const server = createServer((request, response) => {
    // Otherwise a web page could reach us under its own name, by DNS rebinding.
    if (!isLoopback(URL.parse(`http://${request.headers.host}`)?.hostname ?? ''))
      return fail(response, 403, 'Use localhost.');
    buffer(request)
      .then((body) => handle(request, body, response))
      .catch((error: unknown) => fail(response, 400, String(error)));
  });
  await once(server.listen(port, '127.0.0.1'), 'listening');
  return (server.address() as AddressInfo).port;
}

function fail(response: ServerResponse, status: number, text: string): void {
  if (response.headersSent) response.destroy();
  else response.writeHead(status, { 'content-type': 'text/plain' }).end(`${text}\n`);
}
