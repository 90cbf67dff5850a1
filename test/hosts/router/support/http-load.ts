import { setTimeout as pause } from 'node:timers/promises';
import { uuidv7 } from 'uuidv7';
import type { Answer, AppHarness } from '../../../support/app-harness.ts';

const KEYS_PER_QUEUE = 2;
const WORKERS = 3;
/** A producer waits when this many of its jobs have not started. */
const MAX_BACKLOG = 5;
const IDLE_MS = 20;

export interface Lease {
  readonly id: string;
  readonly queue: string;
  readonly fencing_token: string;
  readonly payload: { readonly key: string; readonly number: number };
}

/** Repeats a POST while the database is unavailable, as the client does. */
export async function postUntilAnswered(
  app: AppHarness,
  path: string,
  body: unknown,
): Promise<Answer> {
  for (;;) {
    const answer = await app.call('POST', path, { body });
    if (answer.status !== 503) return answer;
  }
}

/** Producers that add numbered jobs with ordering keys, and workers that claim from all queues. All use the HTTP API. */
export class HttpLoad {
  readonly accepted: string[] = [];
  /** Leases whose success the service has confirmed. */
  readonly completed: Lease[] = [];
  /** Answers that no crash excuses. */
  readonly unexpected: unknown[] = [];
  readonly #app: AppHarness;
  readonly #started = new Map<string, number>();
  readonly #producers: Promise<void>[];
  readonly #workers: Promise<void>[];
  #produces = true;
  #works = true;

  constructor(app: AppHarness, queues: readonly string[]) {
    this.#app = app;
    this.#producers = queues.flatMap((queue) =>
      Array.from({ length: KEYS_PER_QUEUE }, (_, at) => this.#produce(queue, `${queue}-${at}`)),
    );
    this.#workers = Array.from({ length: WORKERS }, () => this.#work(queues));
  }

  async stopProducers(): Promise<void> {
    this.#produces = false;
    await Promise.all(this.#producers);
  }

  async stop(): Promise<void> {
    this.#works = false;
    await Promise.all([this.stopProducers(), ...this.#workers]);
  }

  async #produce(queue: string, key: string): Promise<void> {
    let number = 1;
    while (this.#produces) {
      if (number > (this.#started.get(key) ?? 0) + MAX_BACKLOG) {
        await pause(IDLE_MS);
        continue;
      }
      const job = { id: uuidv7(), queue, type: 'count', ordering_key: key, max_attempts: 50 };
      await this.#post('/v1/jobs', { ...job, payload: { key, number } });
      this.accepted.push(job.id);
      number += 1;
    }
  }

  async #work(queues: readonly string[]): Promise<void> {
    const claim = { queues: queues.map((name) => ({ name })), lease_seconds: 2 };
    while (this.#works) {
      const { body } = await this.#post('/v1/claims', { ...claim, claim_id: uuidv7() });
      const [lease] = (body['jobs'] ?? []) as Lease[];
      if (lease === undefined) {
        await pause(IDLE_MS);
        continue;
      }
      this.#started.set(lease.payload.key, lease.payload.number);
      // A report for a stopped database must not keep this worker from the other queues.
      void this.#report(lease);
    }
  }

  async #report(lease: Lease): Promise<void> {
    const report = { fencing_token: lease.fencing_token };
    const { status } = await this.#post(`/v1/leases/${lease.id}/complete`, report);
    if (status === 200) this.completed.push(lease);
  }

  async #post(path: string, body: unknown): Promise<Answer> {
    const answer = await postUntilAnswered(this.#app, path, body);
    if (answer.status >= 300 && answer.body['code'] !== 'lease_lost') {
      this.unexpected.push({ path, ...answer.body });
    }
    return answer;
  }
}
