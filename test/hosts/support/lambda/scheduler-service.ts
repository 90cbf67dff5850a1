/**
 * The part of EventBridge Scheduler that this project uses, over HTTP. It refuses what the real service would refuse.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { text } from 'node:stream/consumers';

import type { Clock } from '../../../../shared/lib/ports.ts';
import { inputFaults, OPERATIONS } from './service-model.ts';

export interface StoredSchedule {
  readonly name: string;
  readonly group: string;
  /** Milliseconds since the Unix epoch. */
  readonly at: number;
  readonly input: Readonly<Record<string, unknown>>;
}

/** What happens to the next request. */
export type Fault =
  | { readonly kind: 'error'; readonly type: string; readonly status: number }
  /** The service never answers. */
  | { readonly kind: 'hang' }
  /** The service does the work, and the answer is lost. */
  | { readonly kind: 'lost_answer' };

export interface SchedulerService {
  readonly schedules: Map<string, StoredSchedule>;
  /** Names of the called operations, in order. */
  readonly calls: string[];
  /** Requests that did not match the model, in order. */
  readonly faults: readonly string[];
  /** Failures for the next requests, in order. */
  readonly next: Fault[];
  /** Serves one request, for a server that also offers other services. */
  serve(request: IncomingMessage, response: ServerResponse): Promise<void>;
}

export interface SchedulerServiceOptions {
  readonly groups: readonly string[];
  readonly clock: Clock;
  readonly onCreated?: (schedule: StoredSchedule) => void;
}

export function createSchedulerService({
  groups,
  clock,
  onCreated,
}: SchedulerServiceOptions): SchedulerService {
  const schedules = new Map<string, StoredSchedule>();
  const tokens = new Map<unknown, string>();
  const calls: string[] = [];
  const faults: string[] = [];
  const next: Fault[] = [];

  const create = (name: string, body: Readonly<Record<string, unknown>>): Answer => {
    const {
      GroupName: group = 'default',
      ClientToken: token,
      ScheduleExpression: expression,
    } = body;
    if (!groups.includes(String(group))) {
      return { status: 404, error: 'ResourceNotFoundException' };
    }
    // A repeated token means the same call, so return the same answer.
    if (tokens.get(token) === name) return { status: 200 };
    if (schedules.has(name)) return { status: 409, error: 'ConflictException' };
    const at = Date.parse(`${/^at\((.+)\)$/.exec(String(expression))?.[1]}Z`);
    if (!(at > clock.now())) return { status: 400, error: 'ValidationException' };
    const schedule = { name, group: String(group), at, input: body };
    schedules.set(name, schedule);
    if (token !== undefined) tokens.set(token, name);
    onCreated?.(schedule);
    return { status: 200 };
  };

  const answer = async (request: IncomingMessage): Promise<Answer> => {
    const path = request.url ?? '';
    const operation = OPERATIONS.find(
      (one) => one.method === request.method && one.path.test(path),
    );
    if (operation === undefined) return { status: 404, error: 'UnknownOperationException' };
    calls.push(operation.name);
    const name = decodeURIComponent(operation.path.exec(path)?.[1] ?? '');
    const body = JSON.parse(await text(request)) as Record<string, unknown>;
    const wrong = inputFaults(operation.input, { Name: name, ...body });
    faults.push(...wrong);
    if (wrong.length > 0) return { status: 400, error: 'ValidationException' };
    if (operation.name !== 'CreateSchedule') return { status: 501, error: 'NotHere' };
    return create(name, body);
  };

  return {
    schedules,
    calls,
    faults,
    next,
    serve: async (request, response) => {
      const fault = next.shift();
      if (fault?.kind === 'hang') return;
      if (fault?.kind === 'error')
        return send(response, { status: fault.status, error: fault.type });
      const done = await answer(request);
      if (fault?.kind === 'lost_answer') response.destroy();
      else send(response, done);
    },
  };
}

interface Answer {
  readonly status: number;
  readonly error?: string;
}

function send(response: ServerResponse, { status, error }: Answer): void {
  response.writeHead(status, {
    'content-type': 'application/json',
    ...(error === undefined ? {} : { 'x-amzn-errortype': error }),
  });
  const ok = { ScheduleArn: 'arn:aws:scheduler:eu-west-1:123456789012:schedule/group/name' };
  response.end(JSON.stringify(error === undefined ? ok : { Message: error }));
}
