/** Every way to create a job accepts the same list of job options. */
// @module-tag slow
import { readFileSync } from 'node:fs';
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { toJobFields } from '../../../shared/jobs/options.ts';
import type { EnqueueOptions, JobOptionName } from '../../../shared/jobs/options.ts';
import { job as jobSchema, jobOptions } from '../../../shared/jobs/schemas.ts';
import { fireSchedules } from '../../../shared/schedules/fire.ts';
import { useApp } from '../../support/app.ts';
import { TICKING_APP, withSchedules } from './support/with-schedules.ts';

const app = await useApp(TICKING_APP);
const db = app.database;
const schedules = withSchedules(app);

const OPTIONS = {
  priority: 'high',
  max_attempts: 7,
  max_errors: 2,
  max_crashes: 2,
  escalate_after: 4,
  retry_for_seconds: 3600,
  schema_version: 2,
  ordering_key: 'customer 1',
  dedup_key: 'nightly',
  on_duplicate: 'return',
  expires_in_seconds: 600,
  tags: ['night'],
  headers: { tenant: 'acme' },
  payload_types: { at: 'Date' },
} as const satisfies Record<Exclude<JobOptionName, keyof typeof DEBOUNCE | 'unique_key'>, unknown>;
/** These exclude a dedup key. */
const DEBOUNCE = { debounce_key: 'k', debounce_seconds: 5, max_wait_seconds: 60 };

async function enqueueBySql(job: object): Promise<unknown> {
  return await db.pool.query(
    `select * from leasehold.enqueue_batch(jsonb_build_array($1::jsonb), 'test')`,
    [JSON.stringify({ id: uuidv7(), queue: 'q', type: 't', payload: null, ...job })],
  );
}

test('a schedule refuses a unique key, with which it would run only once', async () => {
  await expect(schedules.put('once', { unique_key: 'once' })).rejects.toThrow('run only once');
});

test('a schedule can set every other job option', async () => {
  const { unique_key: _uniqueKey, ...others } = jobOptions;
  expect(Object.keys({ ...OPTIONS, ...DEBOUNCE }).sort()).toEqual(Object.keys(others).sort());
  await schedules.put('full', OPTIONS);
  await schedules.pass(61);
  expect(await fireSchedules(app.deps())).toMatchObject({ decided: 1, failed: 0 });
  const { rows } = await db.pool.query(
    `select *, leasehold.lane_priority(home_lane) as priority from leasehold.jobs where queue = 'served'`,
  );
  const { on_duplicate: _, headers, ...columns } = OPTIONS;
  expect(rows[0]).toMatchObject({ ...columns, headers: { ...headers, schedule: 'full' } });
});

test('a schedule can debounce its jobs', async () => {
  await schedules.put('debounced', DEBOUNCE);
  await schedules.pass(61);
  expect(await fireSchedules(app.deps())).toMatchObject({ decided: 1, failed: 0 });
  const debounced = await db.pool.query(
    `select extract(epoch from debounce_until - created_at)::int as seconds from leasehold.jobs
     where debounce_until is not null order by created_at limit 1`,
  );
  expect(debounced.rows).toEqual([{ seconds: 60 }]);
});

test('if a live job has the same dedup key, a slot uses that job', async () => {
  await schedules.put('keyed', { dedup_key: 'only one', missed: 'all' });
  await schedules.pass(300);
  expect(await fireSchedules(app.deps())).toMatchObject({ decided: 1, jobs: 1 });
  const fired = await schedules.fired('keyed');
  expect(fired.length).toBeGreaterThan(3);
  expect(new Set(fired.map(({ jobId }) => jobId)).size).toBe(1);
});

test.each([
  ['delay_second', 'delay_second: is not a known option'],
  ['max_attemps', 'max_attemps: is not a known option; did you mean "max_attempts"?'],
  ['colour', 'colour: is not a known option'],
])('SQL refuses the unknown option %s', async (name, message) => {
  await expect(enqueueBySql({ [name]: 5 })).rejects.toMatchObject({
    code: 'LH001',
    message: expect.stringContaining(`jobs[0].${message}`) as string,
  });
  const put = `select leasehold.put_schedule($1::jsonb, null, 'test')`;
  const schedule = {
    name: 'x',
    cron: '* * * * *',
    time_zone: 'UTC',
    queue: 'q',
    type: 't',
    [name]: 5,
  };
  await expect(db.pool.query(put, [JSON.stringify(schedule)])).rejects.toMatchObject({
    code: 'LH001',
    message: expect.stringContaining(message) as string,
  });
});

test('the database refuses a misspelt job option in a transaction', async () => {
  const fields = toJobFields({ delaySeconds: 60 } as EnqueueOptions);
  await expect(enqueueBySql(fields)).rejects.toMatchObject({
    message: expect.stringContaining('delaySeconds: is not a known option') as string,
  });
});

// The compiler does not see SQL, so each title names the place that a new option needs.
describe.each(Object.entries({ ...OPTIONS, ...DEBOUNCE }))('the option %s', (name, value) => {
  const others = name in DEBOUNCE ? DEBOUNCE : {};
  const source = readFileSync(
    new URL('../../../migrations/routines/jobs/enqueue.sql', import.meta.url),
    'utf8',
  );

  test('is a field of the type leasehold.new_job, in a migration', { tags: 'slow' }, async () => {
    expect(await selectValue('leasehold.new_job_options()')).toContain(name);
  });

  test('is an argument that leasehold.enqueue passes on, in jobs/enqueue.sql', () => {
    expect(new RegExp(`'${name}', (to_jsonb\\()?p_${name}\\b`).test(source)).toBe(true);
  });

  test('is described above leasehold.enqueue_batch, in jobs/enqueue.sql', { tags: 'slow' }, () => {
    expect(new RegExp(`^-- {14}(\\w+, )?${name}\\b`, 'm').test(source)).toBe(true);
  });

  test('has a rule in leasehold.check_new_jobs, in jobs/new_job.sql', async () => {
    const invalid = typeof value === 'number' ? -1 : 'x'.repeat(1_100_000);
    await expect(enqueueBySql({ ...others, payload: {}, [name]: invalid })).rejects.toThrow(
      new RegExp(`\\.${name}: (?!is not a known)`),
    );
  });

  // These only decide how a job is added, and are not stored.
  if (name in DEBOUNCE || name === 'on_duplicate') return;

  test('is stored by leasehold.store_jobs, and shown by actions/get_job.sql', async () => {
    const id = uuidv7();
    await enqueueBySql({ id, [name]: value });
    expect(await selectValue('leasehold.get_job($1)', id)).toHaveProperty(name, value);
  });

  test(
    'is in the schema of a job, by `response` in shared/jobs/options.ts',
    { tags: 'slow' },
    () => {
      expect(Object.keys(jobSchema.shape)).toContain(name);
    },
  );
});

async function selectValue(expression: string, ...values: string[]): Promise<unknown> {
  const { rows } = await db.pool.query<{ value: unknown }>(`select ${expression} as value`, values);
  return rows[0]?.value;
}
