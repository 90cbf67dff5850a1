/**
 * A host that runs Node only during an invocation: a request, and what it passes to `waitUntil`.
 *
 * Each worker and each dispatcher should have an invocation of its own. So the app sends itself a message, in the first way
 * that works:
 *
 * 1. Through a message queue. That can also delay a message, so it is the timer.
 * 2. As a request to its own cron route. Then the cron is the timer, and the leader waits for what is due soon.
 * 3. Not at all, if neither does. Then the current invocation does the work, in the first half of its time.
 *    Outside of a request, the work waits instead: a script or a build has code that is not deployed, and may end at any time.
 *
 * Requests go to the newest deployment. Messages of a queue return to their sender, so that passes each wake-up on by a
 * request. Otherwise old code would wake itself for ever.
 */
import { AsyncLocalStorage } from 'node:async_hooks';

import type { DispatchDeps, Platform, Task } from '../../../shared/dispatch/platform.ts';
import { runTask } from '../../../shared/dispatch/tasks.ts';
import type { Config } from '../../../shared/lib/config.ts';
import { errorFields } from '../../../shared/lib/errors.ts';
import { callUnawaited } from '../../../shared/lib/guard-logger.ts';
import { isSameSecret, signJwt, verifyJwt } from '../../../shared/lib/jwt.ts';
import {
  BILLED_SUSPEND_GRACE_MS,
  REPORT_MARGIN_MS,
  WAKE_TIMEOUT_MS,
} from '../../../shared/lib/limits.ts';
import { isUuid } from '../../../shared/lib/names.ts';
import type { Logger, LogFields } from '../../../shared/lib/ports.ts';
import { webClock } from '../../../shared/lib/web-ports.ts';
import { runAll } from '../../app/apps.ts';
import type { Apps } from '../../app/apps.ts';
import type { MessageQueue, QueueMessage } from '../../app/extension.ts';

/** An app, as the routes of all apps see it. They have checked the sender. */
export interface Receiver {
  readonly name: string | undefined;
  /** Starts the message of a request, and returns the status of the response. */
  accept(message: Message): Promise<number>;
  /** Runs a message of the queue to its end. */
  deliver(message: Message): Promise<void>;
}

interface FunctionSettings {
  /** Each message carries it. */
  readonly name: string | undefined;
  readonly getApps: () => Apps<Receiver>;
  /** Creates the ports for the current invocation, with this host's `platform`. */
  readonly deps: () => Promise<DispatchDeps>;
  readonly log: Logger;
  /** Keeps the current request's invocation alive. Undefined: the host has no way. */
  readonly waitUntil: Platform['waitUntil'] | undefined;
  readonly isInRequest: () => boolean;
  /** When the time of the current request's invocation has begun and will end, in local milliseconds. */
  readonly getLifetime: () => { readonly start: number; readonly deadline: number };
  /** The cron route of the newest deployment. It gets the secret, so never take it from a request. False: the app wants none. */
  readonly getUrl: () => string | false | undefined;
  readonly secret: string | undefined;
  /** What else a request needs to reach that route. */
  readonly headers: Readonly<Record<string, string>>;
  readonly queue: MessageQueue | undefined;
  /** Whether the queue wakes an idle app for the safety sweep. */
  readonly sweeps: boolean;
}

type Message = Task | { readonly task: 'wake' } | { readonly task: 'tick' };
const WAKE = { task: 'wake' } as const;

/** With a cron, the leader waits long enough for a first retry. */
const CRON_LEADER_WAIT_MS = 30_000;
/** A queue's message comes up to 2 s early, and only once for each second. So the leader must wait for the rest. */
const QUEUE_LEADER_WAIT_MS = 3000;
/** The sweep's message may come early, so the next sweep is the first one after this time. */
const EARLY_MS = 10_000;
const MAX_SWEEP_MS = 5 * 86_400_000;

const atImport: Invocation['inRequest'] = AsyncLocalStorage.snapshot();

interface Invocation {
  readonly deadline: number;
  /** It begins no task after this time, so that each has time to end. */
  readonly halfway: number;
  readonly leaderWaitMs: number;
  /** Runs a function in the request's context, which has the host's `waitUntil` and credentials. */
  readonly inRequest: NonNullable<Platform['detach']>;
  /** Whether Leasehold has sent the request. Then handlers may see its context, because that has nothing of a user. */
  readonly isOurs: boolean;
  readonly isRequest: boolean;
  hasFailedToSend?: boolean;
  /**
   * Its open tasks. 0: it had some, and is over. Deno's `node:http` lets a request inherit the context of an earlier one, and the
   * `waitUntil` of that one may keep nothing alive any more.
   */
  tasks?: number;
}

export function createFunctionHost(settings: FunctionSettings) {
  const { name, getApps, deps, log, secret } = settings;
  const queue = settings.queue && secret ? withSignatures(settings.queue, secret, name) : undefined;
  const invocations = new AsyncLocalStorage<Invocation>();
  const warned = new Set<string>();
  let nextSweep: number | undefined;

  const warnOnce = (event: string, fields: LogFields): void => {
    if (!warned.has(event)) log.warn(event, fields);
    warned.add(event);
  };
  const keepAlive: Platform['waitUntil'] = (task) => {
    const advice =
      'Your host may freeze running jobs. Pass its waitUntil and maxDuration to leasehold(). On your own server, call jobs.start() instead.';
    if (settings.waitUntil === undefined) warnOnce('no_wait_until', { advice });
    callUnawaited(
      () => settings.waitUntil?.(task),
      (error) => warnOnce('wait_until_failed', errorFields(error)),
    );
  };
  const open = (isOurs: boolean, isRequest = true): Invocation => {
    const { start, deadline } = settings.getLifetime();
    const halfway = (start + deadline) / 2;
    const leftMs = Math.max(0, halfway - webClock.now());
    const leaderWaitMs = queue ? QUEUE_LEADER_WAIT_MS : Math.min(CRON_LEADER_WAIT_MS, leftMs / 2);
    const snapshot = AsyncLocalStorage.snapshot();
    const inRequest: Invocation['inRequest'] = (call) =>
      invocation.tasks === 0 ? call() : snapshot(call);
    const times = { deadline, halfway, leaderWaitMs };
    const invocation: Invocation = { ...times, isOurs, isRequest, inRequest };
    return invocation;
  };

  /** Returns whether the newest deployment has taken the message. */
  const post = async (message: Message): Promise<boolean> => {
    const url = settings.getUrl();
    if (url === false) return false;
    if (!url || !secret) {
      warnOnce('cannot_call_itself', {
        advice: `Set ${secret ? 'the option "url"' : 'CRON_SECRET'}. On your own server, call jobs.start() instead.`,
      });
      return false;
    }
    const failure = await fetch(url, {
      method: 'POST',
      body: JSON.stringify({ ...message, app: name }),
      headers: { ...settings.headers, authorization: `Bearer ${secret}` },
      redirect: 'manual',
      signal: AbortSignal.timeout(WAKE_TIMEOUT_MS),
    }).then(({ status, body }) => {
      void body?.cancel();
      return status === 202 ? undefined : { status };
    }, errorFields);
    if (failure) warnOnce('self_call_failed', { url, ...failure });
    return !failure;
  };

  /** Returns the messages that may not have been sent. */
  const send = async (messages: readonly Message[]): Promise<readonly Message[]> => {
    try {
      await queue?.send(messages.map((payload) => ({ payload })));
      if (queue !== undefined) return [];
    } catch (error) {
      log.warn('worker_start_failed', errorFields(error));
    }
    const isSent = await Promise.all(messages.map(post));
    return messages.filter((_, at) => isSent[at] !== true);
  };

  /** Never rejects. */
  const run = async (
    invocation: Invocation,
    message: Message,
    onPolled?: () => void,
  ): Promise<void> => {
    const current = await invocations.run(invocation, deps);
    const { platform, handlers } = current;
    if (message.task === 'work') {
      const neededMs = (handlers.getQueue(message.queue)?.timeoutSeconds ?? 0) * 1000;
      if (webClock.now() + neededMs + REPORT_MARGIN_MS >= invocation.deadline) {
        const advice = 'A job has a longer timeout than this function. Raise its maxDuration.';
        warnOnce('function_too_short', { queue: message.queue, advice });
      }
      return await runTask(current, message);
    }
    const { task } = message;
    if (task === 'relay' || task === 'maintenance') return await runTask(current, { task });
    // The leader must stop halfway through the invocation, because if sending fails, its workers run here and need the rest.
    const deadline = (): number => invocation.halfway + 2 * REPORT_MARGIN_MS;
    const shortened = { ...current, platform: { ...platform, deadline } };
    try {
      const { tick, wake } = await import('../../../shared/dispatch/dispatcher.ts');
      await (task === 'tick' ? tick(shortened, undefined, onPolled) : wake(shortened));
    } catch (error) {
      log.error('poll_failed', errorFields(error));
    }
  };

  /** @param hasRequest the caller serves a request, whatever the host says */
  const platform = (config: Config, hasRequest: boolean): Partial<Platform> => {
    const current = invocations.getStore();
    const invocation =
      current === undefined || current.tasks === 0
        ? open(false, hasRequest || settings.isInRequest())
        : current;
    const { isRequest, inRequest, halfway, leaderWaitMs } = invocation;
    const waitUntil: Platform['waitUntil'] = (task) =>
      isRequest && inRequest(() => keepAlive(track(invocation, task)));
    /** @param neededAt when the messages' work begins */
    const start = async (messages: readonly Message[], neededAt = 0): Promise<void> => {
      const left = invocation.hasFailedToSend ? messages : await inRequest(() => send(messages));
      if (left.length === 0) return;
      invocation.hasFailedToSend = true;
      if (!isRequest) {
        const advice =
          'Jobs will not run until your app next wakes up. To run them here, call jobs.runDue() or jobs.start().';
        return warnOnce('outside_of_request', { advice });
      }
      // Without the time for it, the work waits for the next wake-up.
      if (Math.max(webClock.now(), neededAt) > halfway) return;
      for (const message of left) waitUntil(run(invocation, message));
    };

    // The first request to a deployment starts its timer, and later ones repair it. The queue drops repeats of a key.
    const sweepMs = settings.sweeps ? config.safetySweepMs : undefined;
    const period = Math.min(sweepMs ?? Infinity, MAX_SWEEP_MS);
    const sweepAt = Math.ceil((webClock.now() + EARLY_MS) / period) * period;
    if (queue && sweepAt !== nextSweep) {
      nextSweep = sweepAt;
      const sweep = sweepMs === undefined ? [] : [{ payload: WAKE, at: sweepAt }];
      // An app that gets no request has schedules too.
      const starts = getApps()
        .all()
        .map((app) => ({ payload: WAKE, key: 'start', app: app.name }));
      const sent = inRequest(() => queue.send([...starts, ...sweep]));
      waitUntil(
        sent.catch((error: unknown) => {
          nextSweep = undefined;
          log.warn('wake_failed', errorFields(error));
        }),
      );
    }
    return {
      isProducerOnly: false,
      leaderWaitMs,
      suspendGraceMs: BILLED_SUSPEND_GRACE_MS,
      waitUntil,
      deadline: () => invocation.deadline,
      detach: (call) =>
        (invocation.isOurs ? inRequest : atImport)(() => invocations.run(invocation, call)),
      launch: start,
      wakeAt: async (time) => {
        if (time <= webClock.now() + leaderWaitMs) await start([WAKE], time);
        else await inRequest(() => queue?.send([{ payload: WAKE, at: time }]));
      },
    };
  };

  const receiver: Receiver = {
    name,
    accept: async (message) => {
      const invocation = open(true);
      await invocations.run(invocation, deps); // Wrong settings fail the request.
      // A process whose time counts from its start may be too old. The next wake-up finds the work again.
      if (webClock.now() > invocation.halfway) return 202;
      return await new Promise<number>((respond) => {
        const running = run(invocation, message, () => respond(202)).finally(() => respond(503));
        keepAlive(track(invocation, running));
        if (message.task !== 'tick') respond(202);
      });
    },
    deliver: async (message) => {
      const invocation = open(true);
      if (message.task !== 'wake' || !(await post(message)))
        await track(invocation, run(invocation, message));
    },
  };
  /** @param forAll what all apps get if the body is for none of them, as that of the cron */
  const route = (body: unknown, forAll: Message) => {
    const message = parseMessage(body);
    const app = message && getApps().byName((body as { app?: string }).app, log);
    return app ? { apps: [app], message } : { apps: getApps().all(), message: forAll };
  };

  return {
    platform,
    receiver,
    isInRequest: () => invocations.getStore()?.isRequest === true || settings.isInRequest(),
    /** Serves the cron, and the app's own requests. It responds with 202 or 401. The cron gets 503 if its tick cannot poll. */
    serveCron: async (request: Request): Promise<Response> => {
      const authorization = request.headers.get('authorization') ?? '';
      if (!secret || !isSameSecret(authorization, `Bearer ${secret}`)) {
        const text = 'CRON_SECRET is not set, or differs from the one in the request.';
        return new Response(text, { status: 401 });
      }
      const body: unknown = await request.json().catch(() => undefined);
      const { apps, message } = route(body, { task: 'tick' });
      const statuses = await runAll(apps, (app) => app.accept(message));
      return new Response(null, { status: Math.max(...statuses) });
    },
    /** Serves a delivery of the queue. Without the secret, the queue is not used. */
    serveQueue: async (request: Request): Promise<Response> => {
      if (queue === undefined) return new Response('Not found', { status: 404 });
      return await queue.receive(request, async (payload) => {
        const { apps, message } = route(payload, WAKE);
        await runAll(apps, (app) => app.deliver(message));
      });
    },
  };
}

/** Counts a task while it is open. An invocation that is over stays so. */
function track(invocation: Invocation, task: Promise<unknown>): Promise<unknown> {
  if (invocation.tasks === 0) return task;
  invocation.tasks = (invocation.tasks ?? 0) + 1;
  return task.finally(() => (invocation.tasks = (invocation.tasks ?? 1) - 1));
}

function parseMessage(body: unknown): Message | undefined {
  const { task, queue, launch_id: id, watchdog_at: at } = Object(body) as Record<string, unknown>;
  if (task === 'relay' || task === 'maintenance' || task === 'wake' || task === 'tick')
    return { task };
  if (task !== 'work' || typeof queue !== 'string') return undefined;
  return {
    task,
    queue,
    launch_id: typeof id === 'string' && isUuid(id) ? id : undefined,
    watchdog_at: typeof at === 'number' ? at : undefined,
  };
}

/**
 * Signs each message, and runs only signed ones: a host hides the queue's route only if its trigger is set up. A message returns
 * to the deployment that has sent it, so a new secret loses none.
 */
function withSignatures(queue: MessageQueue, secret: string, name?: string): MessageQueue {
  const key = `leasehold-queue ${secret}`;
  const sign = async (given: QueueMessage): Promise<QueueMessage> => {
    const named = { app: name, ...given };
    const message = { ...(named.payload as Message), app: named.app };
    return { ...named, payload: await signJwt({ message }, key) };
  };
  return {
    send: async (messages) => await queue.send(await Promise.all(messages.map(sign))),
    receive: (request, run) =>
      queue.receive(request, async (token) => {
        const claims = typeof token === 'string' && (await verifyJwt(token, key));
        if (!claims) throw new Error('The message is not signed with CRON_SECRET.');
        await run(claims['message']);
      }),
  };
}
