/** Vercel Queues, as far as `@vercel/queue` uses it in push mode: its HTTP API, its limits, and delivery at least once. */
import { randomUUID } from 'node:crypto';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { text } from 'node:stream/consumers';

export interface Message {
  readonly id: string;
  readonly topic: string;
  /** Only this deployment gets the message. */
  readonly deployment: string;
  readonly body: string;
  readonly delaySeconds: number;
  /** In milliseconds since 1970. */
  readonly runAt: number;
  readonly expiresAt: number;
}

export interface Queues {
  /** All messages that were accepted, without repeats of an idempotency key. */
  readonly sent: readonly Message[];
  /** The messages whose delay has not ended. */
  delayed(): readonly Message[];
  /** Delivers a message now: before its time, or once more. */
  deliver(message: Message): Promise<void>;
  /** Whether no message is due or being delivered. */
  isIdle(): boolean;
  /** How often a consumer was called. */
  deliveries(): number;
  /** How many messages the app has sent, with repeats. */
  sends(): number;
  /** Holds back the messages that are waiting now, until the returned function is called. */
  hold(): () => void;
  /** Loses all delayed messages, with their idempotency keys. */
  lose(): void;
  /** Drops a deployment's messages, including those that are being delivered or still to be sent. */
  drop(deployment: string): void;
  serve(request: IncomingMessage, response: ServerResponse): Promise<void>;
  /** Delivers nothing more, and responds with 503. */
  close(): void;
}

const DAY_SECONDS = 86_400;
const MAX_RETENTION_SECONDS = 7 * DAY_SECONDS;
const MAX_BATCH = 100;
/** Vercel's default is a minute. */
const REDELIVER_MS = 2000;

/** @param push calls the consumer's route with these headers, and resolves when that has responded or failed */
export function createQueues(
  token: string,
  push: (message: Message, headers: Record<string, string>) => Promise<void>,
): Queues {
  const sent: Message[] = [];
  const timers = new Map<Message, NodeJS.Timeout>();
  const keys = new Map<string, number>();
  const receipts = new Set<string>();
  const dropped = new Set<string>();
  let deliveries = 0;
  let sends = 0;
  let isClosed = false;

  const lose = (): void => {
    timers.forEach(clearTimeout);
    timers.clear();
    keys.clear();
  };
  const schedule = (message: Message, ms: number, count: number): void => {
    if (isClosed || dropped.has(message.deployment) || Date.now() + ms >= message.expiresAt) return;
    timers.set(
      message,
      setTimeout(() => void deliver(message, count), ms),
    );
  };
  const deliver = async (message: Message, count = 1): Promise<void> => {
    clearTimeout(timers.get(message));
    timers.delete(message);
    deliveries += 1;
    const receipt = randomUUID();
    receipts.add(receipt);
    await push(message, {
      'content-type': 'application/json',
      'ce-type': 'com.vercel.queue.v2beta',
      'ce-vqsqueuename': message.topic,
      'ce-vqsconsumergroup': 'route',
      'ce-vqsmessageid': message.id,
      'ce-vqsregion': 'iad1',
      'ce-vqsreceipthandle': receipt,
      'ce-vqsdeliverycount': String(count),
    });
    if (receipts.delete(receipt)) schedule(message, REDELIVER_MS, count + 1);
  };
  const publish = (topic: string, deployment: string, headers: Headers, body: string) => {
    sends += 1;
    const delaySeconds = Number(headers.get('vqs-delay-seconds') ?? 0);
    const retention = Number(headers.get('vqs-retention-seconds') ?? DAY_SECONDS);
    const key = headers.get('vqs-idempotency-key');
    if (
      !isWithin(retention, 60, MAX_RETENTION_SECONDS) ||
      !isWithin(delaySeconds, 0, retention) ||
      (key ?? '').length > 256
    ) {
      return { status: 'failed', statusCode: 400, error: 'Out of range', retryable: false };
    }
    const [id, now] = [randomUUID(), Date.now()];
    const scopedKey = `${deployment} ${topic} ${key ?? id}`;
    if (now >= (keys.get(scopedKey) ?? 0)) {
      keys.set(scopedKey, now + Math.min(retention, DAY_SECONDS) * 1000);
      const [runAt, expiresAt] = [now + delaySeconds * 1000, now + retention * 1000];
      const message = { id, topic, deployment, body, delaySeconds, runAt, expiresAt };
      sent.push(message);
      schedule(message, delaySeconds * 1000, 1);
    }
    return { status: 'sent', messageId: id };
  };
  const respond = async (request: IncomingMessage): Promise<[number, unknown]> => {
    const headers = new Headers(Object.entries(request.headers).map(([k, v]) => [k, String(v)]));
    const body = await text(request);
    const [, topic, rest = ''] =
      /^\/api\/v3\/topic\/([\w-]+)(\/.*)?$/.exec(request.url ?? '') ?? [];
    const deployment = headers.get('vqs-deployment-id');
    if (isClosed) return [503, {}];
    if (headers.get('authorization') !== `Bearer ${token}`) return [401, {}];
    if (topic === undefined || deployment === null) return [400, {}];
    if (rest === '') {
      const result = publish(topic, deployment, headers, body);
      return [result.statusCode ?? 201, result];
    }
    if (rest === '/batch') {
      const parts = parseMultipart(body);
      if (parts.length > MAX_BATCH) return [400, {}];
      return [200, { results: parts.map((part) => publish(topic, deployment, ...part)) }];
    }
    // DELETE acknowledges a delivery, and PATCH extends it.
    const receipt = rest.replace('/consumer/route/lease/', '');
    const isOpen = request.method === 'DELETE' ? receipts.delete(receipt) : receipts.has(receipt);
    return [isOpen ? 200 : 404, {}];
  };
  return {
    sent,
    delayed: () => [...timers.keys()].filter(({ runAt }) => runAt > Date.now()),
    deliver,
    isIdle: () =>
      receipts.size === 0 && [...timers.keys()].every(({ runAt }) => runAt > Date.now()),
    deliveries: () => deliveries,
    sends: () => sends,
    hold: () => {
      const held = [...timers.keys()];
      timers.forEach(clearTimeout);
      timers.clear();
      return () => {
        for (const message of held) schedule(message, Math.max(0, message.runAt - Date.now()), 1);
      };
    },
    lose,
    drop: (deployment) => {
      dropped.add(deployment);
      for (const [message, timer] of timers) {
        if (message.deployment !== deployment) continue;
        clearTimeout(timer);
        timers.delete(message);
      }
    },
    serve: async (request, response) => {
      const [status, body] = await respond(request);
      response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body));
    },
    close: () => {
      isClosed = true;
      lose();
    },
  };
}

function isWithin(value: number, min: number, max: number): boolean {
  return Number.isInteger(value) && value >= min && value <= max;
}

function parseMultipart(body: string): [Headers, string][] {
  const boundary = body.slice(0, body.indexOf('\r\n'));
  return body
    .split(boundary)
    .slice(1, -1)
    .map((part) => {
      const [head = '', content = ''] = part.trim().split('\r\n\r\n');
      const lines = head.matchAll(/^(.+?): (.*?)\r?$/gm);
      return [new Headers([...lines].map(([, name = '', value = '']) => [name, value])), content];
    });
}
