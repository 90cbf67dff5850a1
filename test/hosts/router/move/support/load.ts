import { setTimeout as sleep } from 'node:timers/promises';
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { errorCode } from '../../../../../infra/cli/errors.ts';

interface Claimed {
  readonly job_id: string;
  readonly fencing_token: string;
  readonly attempt: number;
  readonly payload: number;
}

/** Producers and workers of the queue "emails". They fail if a call is refused, or if a lease is lost. */
export class Load {
  readonly accepted: string[] = [];
  readonly completed: string[] = [];
  isProducing = true;
  isWorking = true;
  readonly #pool: pg.Pool;

  constructor(pool: pg.Pool) {
    this.#pool = pool;
  }

  /** Every fifth job has one of 100 ordering keys. */
  async add(count: number): Promise<void> {
    const jobs = Array.from({ length: count }, (_, index) => {
      const payload = this.accepted.length + index;
      const key = payload % 5 === 0 ? { ordering_key: `key-${payload % 500}` } : {};
      return { id: uuidv7(), queue: 'emails', type: 'email.send', payload, ...key };
    });
    await this.#call(`enqueue_batch($1, 'shop')`, JSON.stringify(jobs));
    this.accepted.push(...jobs.map(({ id }) => id));
  }

  async produce(): Promise<void> {
    while (this.isProducing) await Promise.all([this.add(3), sleep(50)]);
  }

  async work(owner: string): Promise<void> {
    while (this.isWorking) {
      const jobs = await this.#call<Claimed>(
        `claim('emails', $1, $2, p_limit => $3)`,
        owner,
        uuidv7(),
        this.isProducing ? 5 : 100,
      );
      const done: Claimed[] = [];
      for (const job of jobs) if (await this.#run(job, owner)) done.push(job);
      if (this.isProducing || jobs.length === 0) await sleep(50);
      if (done.length === 0) continue;
      const reports = done.map(({ job_id, fencing_token }) => ({ job_id, fencing_token }));
      await this.#report('succeeded', 'complete_batch($1, $2)', owner, JSON.stringify(reports));
      this.completed.push(...done.map((job) => job.job_id));
    }
  }

  /** Some jobs save a step and fail once. Their second attempt must find the step. */
  async #run(job: Claimed, owner: string): Promise<boolean> {
    if (job.payload % 23 !== 0) return true;
    const lease = [job.job_id, owner, job.fencing_token];
    const isFirst = job.attempt === 1;
    await this.#report(
      isFirst ? 'saved' : 'exists',
      `save_step($1, $2, $3, 'send', 'done', '1')`,
      ...lease,
    );
    if (isFirst) await this.#report('retrying', `fail($1, $2, $3, '{"code": "busy"}')`, ...lease);
    return !isFirst;
  }

  async #report(expected: string, call: string, ...values: unknown[]): Promise<void> {
    for (const { outcome } of await this.#call<{ outcome: string }>(call, ...values)) {
      if (outcome !== expected) throw new Error(`${call} answered ${outcome}`);
    }
  }

  async #call<Row extends pg.QueryResultRow>(call: string, ...values: unknown[]): Promise<Row[]> {
    try {
      return (
        await this.#pool.query<Row>(`select * from leasehold.${call} /* autocommit */`, values)
      ).rows;
    } catch (error) {
      // On a busy machine, the freeze can last longer than the shard router waits. The driver repeats such calls too.
      if (errorCode(error) !== '40001' || !this.isWorking) throw error;
      return this.#call(call, ...values);
    }
  }
}
