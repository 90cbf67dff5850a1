/**
 * Answers Lambda's `Invoke` and Scheduler's `CreateSchedule`, and refuses every other request to
 * AWS.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';

import { valueAt } from '../../../shared/lib/json.ts';
import { MAX_WORKERS } from './environment.ts';
import type { Stack } from './stack.ts';
import { findByName, findWorkers } from './template.ts';
import type { SamFunction } from './template.ts';
import { lacksPermission } from './warnings.ts';

const MAX_TIMER_MS = 2 ** 31 - 1;
/**
 * Leasehold's events that run no job. They never wait, or busy workers would stop the dispatcher.
 */
const UNCAPPED: readonly unknown[] = ['tick', 'wake', 'forward', 'relay', 'maintenance'];

/** A request of the function `caller`. `path` is relative to the endpoint. */
interface AwsRequest {
  readonly caller: string;
  readonly path: string;
  readonly headers: IncomingMessage['headers'];
  readonly body: string;
}

export class LocalAws {
  readonly #stack: Stack;
  readonly #print: (line: string) => void;
  readonly #printed = new Set<string>();
  readonly #schedules = new Set<string>();
  /** For each function, its capped events. The first `MAX_WORKERS` are running. */
  readonly #queues = new Map<string, (() => void)[]>();

  constructor(stack: Stack, print: (line: string) => void) {
    this.#stack = stack;
    this.#print = print;
  }

  /** Does what the worker function's schedule does on AWS. */
  tick(): void {
    for (const { id } of findWorkers(this.#stack.template.functions))
      this.#send(id, { leasehold: 'tick' });
  }

  async answer(request: AwsRequest, response: ServerResponse): Promise<void> {
    const name = /^\/2015-03-31\/functions\/([^/]+)\/invocations/.exec(request.path)?.[1];
    if (name !== undefined) return await this.#invoke(decodeURIComponent(name), request, response);
    const service = /\/([^/]+)\/aws4_request/.exec(request.headers.authorization ?? '')?.[1];
    if (service === 'scheduler' && this.#schedule(request, response)) return;
    const message =
      service === 'lambda' || service === 'scheduler'
        ? `${request.caller} made a call to ${service} that isn't emulated. Only Invoke, and CreateSchedule for one time in UTC, are.`
        : `${request.caller} called ${service ?? 'AWS'}, which isn't emulated. To reach AWS, pass --profile to "leasehold sam". For a local service, set AWS_ENDPOINT_URL_<SERVICE> in .env.`;
    this.#printOnce(message);
    refuse(response, 400, 'NotAvailableLocally', message);
  }

  async #invoke(name: string, request: AwsRequest, response: ServerResponse): Promise<void> {
    const target = findByName(this.#stack.template.functions, name);
    if (target === undefined) {
      const message = `The template has no Node function named ${name}.`;
      this.#printOnce(message);
      return refuse(response, 404, 'ResourceNotFoundException', message);
    }
    this.#checkPermission(request.caller, target);
    const event: unknown = JSON.parse(request.body || '{}');
    const type = request.headers['x-amz-invocation-type'];
    if (type === 'DryRun') return void response.writeHead(204).end();
    if (type === 'Event') {
      this.#send(target.id, event);
      return void response.writeHead(202).end();
    }
    await this.#stack.invoke(target.id, event).then(
      (json) => response.end(json),
      (error: Error | undefined) =>
        response
          .writeHead(200, { 'x-amz-function-error': 'Unhandled' })
          .end(JSON.stringify({ errorType: error?.name, errorMessage: error?.message })),
    );
  }

  /**
   * We check at the call, because importing the app's jobs doesn't mean that a function adds any.
   */
  #checkPermission(id: string, target: SamFunction): void {
    const { template } = this.#stack;
    const caller = template.functions.find((one) => one.id === id);
    if (!caller || !lacksPermission(template, caller, target)) return;
    const name = target.name.replace(/^local\b/, '${AWS::StackName}');
    // A function can't refer to itself, and a reference is simpler than a name.
    const value = caller === target ? `!Sub '${name}'` : `!Ref ${target.id}`;
    this.#printOnce(
      `${id} has no permission to invoke ${target.id}, so this call would fail on AWS. Add to its Policies: - LambdaInvokePolicy: { FunctionName: ${value} }`,
    );
  }

  /** Invokes a function asynchronously. */
  #send(id: string, event: unknown): void {
    const run = (): Promise<unknown> => this.#stack.invoke(id, event).catch(() => undefined);
    if (UNCAPPED.includes(valueAt(event, ['leasehold']))) return void run();
    const queue = this.#queues.get(id) ?? [];
    this.#queues.set(id, queue);
    const start = (): void =>
      void run().then(() => {
        queue.splice(queue.indexOf(start), 1);
        queue[MAX_WORKERS - 1]?.();
      });
    if (queue.push(start) <= MAX_WORKERS) start();
  }

  /**
   * Returns false unless the request creates a one-time schedule for a function of the template.
   */
  #schedule({ path, body }: AwsRequest, response: ServerResponse): boolean {
    const schedule = JSON.parse(body || '{}') as {
      ScheduleExpression?: string;
      ScheduleExpressionTimezone?: string;
      Target?: { Arn?: string; Input?: string };
    };
    const { ScheduleExpression = '', ScheduleExpressionTimezone = 'UTC', Target } = schedule;
    const time = Date.parse(`${/^at\((.*)\)$/.exec(ScheduleExpression)?.[1]}Z`);
    const target = findByName(this.#stack.template.functions, Target?.Arn);
    if (Number.isNaN(time) || ScheduleExpressionTimezone !== 'UTC' || !target) return false;
    if (this.#schedules.has(path)) {
      refuse(response, 409, 'ConflictException', 'The schedule already exists.');
      return true;
    }
    const event: unknown = JSON.parse(Target?.Input ?? '{}');
    this.#schedules.add(path);
    const wait = (): void => {
      if (Date.now() < time)
        return void setTimeout(wait, Math.min(time - Date.now(), MAX_TIMER_MS));
      this.#schedules.delete(path);
      this.#send(target.id, event);
    };
    wait();
    response.end(JSON.stringify({ ScheduleArn: `arn:aws:scheduler:::schedule${path}` }));
    return true;
  }

  #printOnce(line: string): void {
    if (!this.#printed.has(line)) this.#print(line);
    this.#printed.add(line);
  }
}

function refuse(response: ServerResponse, status: number, type: string, message: string): void {
  response.writeHead(status, { 'x-amzn-errortype': type }).end(JSON.stringify({ message }));
}
