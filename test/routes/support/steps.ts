import { uuidv7 } from 'uuidv7';

import type { Job } from '../../../shared/jobs/schemas.ts';
import { toWaits } from '../../sql/support/step-calls.ts';
import type { AppHarness } from './app-harness.ts';
import { addJob, claimJob, report } from './pull.ts';

/** A running job. Its methods record steps in the database, as a handler would. */
export async function startJob(app: AppHarness, queue: string, fields = {}) {
  await addJob(app, queue, fields);
  const job = await claimJob(app, queue);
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

/** The signals that a job has got, by name. */
export async function signalsOf(app: AppHarness, id: string): Promise<unknown[]> {
  const text = 'select name, payload from leasehold.signals where job_id = $1 order by name';
  return (await app.database.pool.query<object>(text, [id])).rows;
}
