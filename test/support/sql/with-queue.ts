import { uuidv7 } from 'uuidv7';

import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import type { NewJob } from '../../../shared/jobs/options.ts';
import type { Sql, SqlRow } from '../../../shared/lib/ports.ts';
import type { QueueSettings } from '../../../shared/queues/settings.ts';
import { advanceClockTo } from '../clock.ts';
import type { Fixture } from '../fixture.ts';
import { untilBlocked } from '../locks.ts';
import { addJob, claimJob, snapshot, tryClaimAsPerson } from './lease-core.ts';
import type { Lease } from './lease-core.ts';
import { callStep, sendSignal } from './step-calls.ts';

/** How long signals and questions are waited for. It is shorter than a lease, so other jobs keep theirs. */
const TIMEOUT_MS = 5_000;

/** Gives short forms of the SQL calls for one queue of the fixture. */
export function withQueue(db: Fixture): QueueCalls {
  return new QueueCalls(db);
}

/** Short forms of the calls that tests of steps repeat. Give `sql` to make a call in an open transaction. */
class QueueCalls {
  readonly db: Fixture;
  queue = uuidv7();

  constructor(db: Fixture) {
    this.db = db;
  }

  configure(settings: QueueSettings) {
    return callValue(this.db.sql, 'configure_queue', {
      queue: this.queue,
      settings,
      actor: 'test',
    });
  }

  /** Adds a job and claims it. */
  async start(job: Partial<NewJob> = {}) {
    await addJob(this.db.sql, { queue: this.queue, ...job });
    return await this.claim();
  }

  claim() {
    return claimJob(this.db.sql, this.queue);
  }

  async claimAsPerson(sql = this.db.sql) {
    const owner = 'maria';
    const job = await tryClaimAsPerson(sql, { owner, claim_id: uuidv7(), queues: [this.queue] });
    if (job === undefined) throw new Error('no job needs a person');
    return { ...job, owner };
  }

  save(lease: Lease, name: string, state = 'done', result = '1', failures = 0) {
    return callStep(this.db.sql, lease, 'save_step', name, state, result, failures);
  }

  waitFor(lease: Lease, { name = 'reply', sql = this.db.sql, forever = false } = {}) {
    return callStep(sql, lease, 'wait', name, 'signal', forever ? null : TIMEOUT_MS, {
      signals: ['go'],
    });
  }

  signal({ job_id: jobId }: Lease, { name = 'go', id = uuidv7(), sql = this.db.sql } = {}) {
    return sendSignal(sql, jobId, name, id);
  }

  spawn(lease: Lease, children: readonly object[], sql = this.db.sql) {
    const jobs = children.map((child) => ({
      id: uuidv7(),
      queue: this.queue,
      type: 'child',
      payload: {},
      ...child,
    }));
    return callStep(sql, lease, 'spawn', 'parts', jobs);
  }

  /** Starts a parent and its two children. */
  async family() {
    const parent = await this.start();
    await this.spawn(parent, [{ priority: 'high' }, {}]);
    return [parent, await this.claim(), await this.claim()] as const;
  }

  join(lease: Lease, onDeadChild = 'continue', sql = this.db.sql) {
    return callStep(sql, lease, 'wait', 'parts/joined', 'join', null, {
      on_dead_child: onDeadChild,
    });
  }

  ask(lease: Lease, sql = this.db.sql, { forever = false } = {}) {
    return callStep(sql, lease, 'wait', 'approve', 'question', forever ? null : TIMEOUT_MS, {
      question: 'Approve?',
      choices: ['yes', 'no'],
    });
  }

  kill(lease: Lease, sql = this.db.sql) {
    return callRow(sql, 'fail', {
      ...lease,
      error: { code: 'broken', message: 'M.' },
      class: 'permanent',
    });
  }

  retry({ job_id: jobId }: Lease, fromStep: string | null = null, sql = this.db.sql) {
    return sql.query(`select outcome from leasehold.retry($1, 'fixed', 'maria', null, $2)`, [
      JSON.stringify([jobId]),
      fromStep,
    ]);
  }

  /** Wakes parents, and returns whether the queue has a due job afterwards. */
  async wakes(): Promise<unknown> {
    await this.value('leasehold.wake_parents()');
    return await this.value('leasehold.has_due($1)', this.queue);
  }

  /** Lets time pass until the job's open wait has timed out. */
  passTimeout({ job_id: jobId }: Lease) {
    return advanceClockTo(
      this.db.pool,
      `select until from leasehold.steps where job_id = $1 and state = 'open'`,
      [jobId],
    );
  }

  /** Does the same, and claims the job. */
  async resumeAfterTimeout(lease: Lease) {
    await this.passTimeout(lease);
    return await this.claim();
  }

  /** Claims a waiting job before its timeout. */
  async resumeEarly({ job_id: jobId }: Lease) {
    await this.value(
      `select leasehold.edit_pending(s, now(), null, 'maria') from leasehold.job_state s where s.job_id = $1`,
      jobId,
    );
    return await this.claim();
  }

  /** "name state" of each step, in order. */
  steps({ job_id: jobId }: Lease) {
    return this.value(
      `array(select name || ' ' || state from leasehold.steps where job_id = $1 order by id)`,
      jobId,
    );
  }

  stateOf({ job_id: jobId }: Lease) {
    return this.value(`leasehold.get_job($1) ->> 'state'`, jobId);
  }

  /** Everything that a refused call must leave as it is. */
  async snapshot({ job_id: jobId }: Lease) {
    return [
      await snapshot(this.db.pool, jobId),
      await this.value(
        'select json_agg(t order by id) from leasehold.steps t where job_id = $1',
        jobId,
      ),
      await this.value('select count(*) from leasehold.jobs'),
    ];
  }

  async value(expression: string, ...values: unknown[]): Promise<unknown> {
    return (await this.db.select(`select (${expression})`, ...values))[0];
  }

  /** Calls a routine with these arguments after the lease, and returns its row. Objects and arrays are sent as JSON. */
  call(routine: string, lease: Lease, ...rest: unknown[]): Promise<unknown> {
    const values = [lease.job_id, lease.owner, lease.fencing_token, ...rest].map((value) =>
      typeof value === 'object' && value !== null ? JSON.stringify(value) : value,
    );
    const places = values.map((_, index) => `$${index + 1}`).join(', ');
    return this.value(`to_jsonb(leasehold.${routine}(${places}))`, ...values);
  }

  /** Resolves when this many connections wait for a lock. */
  async untilBlocked(count: () => number): Promise<void> {
    await untilBlocked(this.db.pool, count);
  }

  async inTransaction<Result>(run: (sql: Sql) => Promise<Result>): Promise<Result> {
    const client = await this.db.pool.connect();
    try {
      await client.query('begin');
      return await run({
        query: async <Row extends SqlRow>(text: string, values: readonly unknown[]) =>
          (await client.query<Row>(text, [...values])).rows,
      });
    } finally {
      await client.query('commit'); // rolls back after an error of the database
      client.release();
    }
  }

  /**
   * Runs `first` in a transaction, and then starts `second` on another connection. When `second` has ended or waits for
   * a lock, the transaction runs `last` and commits. Returns the result of `second`. Nothing is retried.
   */
  async overlap<Result>(
    first: Work<unknown>,
    second: Work<Result>,
    last?: Work<unknown>,
  ): Promise<Result> {
    const { running } = await this.inTransaction(async (sql) => {
      await first(sql);
      let ended = false;
      const running = this.inTransaction(second);
      void Promise.allSettled([running]).then(() => (ended = true));
      await this.untilBlocked(() => (ended ? 0 : 1));
      await last?.(sql);
      return { running };
    });
    return await running;
  }
}

type Work<Result> = (sql: Sql) => Promise<Result>;
