import { uuidv7 } from 'uuidv7';

import { callSql } from '../../../shared/database/call-sql.ts';
import type { Job } from '../../../shared/jobs/schemas.ts';
import { toWaits } from '../../support/sql/step-calls.ts';
import type { TestApp } from '../../support/app.ts';
import { addJob, claimJob, report, withoutHandlers } from './pull.ts';

/** A running job. Its methods record steps in the database, as a handler would. */
export async function startJob(app: TestApp, queue: string, fields = {}) {
  await addJob(app, queue, fields);
  const job = await claimJob(withoutHandlers(app), queue);
  const record = async (routine: string, ...values: unknown[]): Promise<void> => {
    const all = [
      job.id,
      'route-tests',
      job.fencing_token,
      ...(routine === 'wait' ? [toWaits(...values)] : values),
    ];
    await app.database.pool.query(
      `select leasehold.${routine}(${all.map((_, at) => `$${at + 1}`).join()})`,
      all,
    );
  };
  const read = async () => (await app.call('GET', `/v1/jobs/${job.id}`)).body as Job;
  return {
    id: job.id,
    read,
    save: (name: string, result: unknown) =>
      record('save_step', name, 'done', JSON.stringify(result)),
    begin: (name: string) => record('save_step', name, 'begun'),
    waitFor: (name: string) => record('wait', 'reply', 'signal', null, { signals: [name] }),
    die: () => report(app, job, 'fail', { class: 'permanent' }),
    escalate: () => report(app, job, 'escalate', { question: 'What now?' }),
    /** Adds one child per queue. Returns their ids. */
    spawn: async (name: string, queues: readonly string[]) => {
      const children = queues.map((one) => ({ id: uuidv7(), queue: one, type: 't', payload: 1 }));
      await record('spawn', name, JSON.stringify(children));
      return children.map(({ id }) => id);
    },
    join: (name: string, options = {}) => record('wait', `${name}/joined`, 'join', null, options),
    /** Asks a person. Returns the id of the question. */
    ask: async () => {
      await record('wait', 'discount', 'question', null, {
        question: '10 %?',
        choices: ['yes', 'no'],
      });
      return (await read()).steps.at(-1)?.question_id ?? '';
    },
  };
}

/** Adds a job that is dead of the error of its step "ship", after it has run "refund". Returns its id. */
export async function dieAfterUndo(app: TestApp, queue: string): Promise<string> {
  await addJob(app, queue);
  const { id, fencing_token } = await claimJob(app, queue);
  const { sql } = app.database;
  const lease = { job_id: id, owner: 'route-tests', fencing_token };
  const error = { code: 'no_parcels', message: 'No parcels today.' };
  await callSql(sql, 'save_step', {
    ...lease,
    name: 'ship',
    state: 'failed',
    result: JSON.stringify(error),
  });
  await callSql(sql, 'keep_errors', { ...lease, names: ['ship'] });
  await callSql(sql, 'save_step', { ...lease, name: 'refund', state: 'done' });
  await callSql(sql, 'fail', { ...lease, error, class: 'permanent', step: 'ship' });
  return id;
}

/** The signals that a job has got, by name. */
export async function signalsOf(app: TestApp, id: string): Promise<unknown[]> {
  const text = 'select name, payload from leasehold.signals where job_id = $1 order by name';
  return (await app.database.pool.query<object>(text, [id])).rows;
}
