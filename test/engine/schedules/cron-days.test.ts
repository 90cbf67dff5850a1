/** "0 9 1-7 * 1" is not the first Monday. A new such line is refused, and a stored one goes on. */
import { expect, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { slotTimes } from '../../../shared/schedules/slots.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const app = await useApp();
const { pool } = app.database;
const TRAP = '0 9 1-7 * 1';
const ADVICE = /seven days.*For example, "0 9 \* \* MON#1"/;

function deploy(cron?: string) {
  const runs: unknown[] = [];
  const report = defineJob({ type: 'report', ...(cron && { cron }), run: () => void runs.push(1) });
  const options = { name: 'shop', database: pool, logger: new RecordingLog(), ...NO_GRACE };
  return { jobs: leasehold({ ...options, jobs: [report] }), report, runs };
}

/** Makes the stored schedule and its declarations look as if an earlier release had accepted TRAP. */
async function storeTrap() {
  await pool.query(
    `update leasehold.schedules set cron = $1::text, declared = declared || jsonb_build_object('cron', $1::text)`,
    [TRAP],
  );
  await pool.query(
    `update leasehold.code_versions set schedules = jsonb_set(schedules, '{report,cron}', to_jsonb($1::text))`,
    [TRAP],
  );
}

const readCrons = async () => (await pool.query('select cron from leasehold.schedules')).rows;

test.for([
  '0 9 1,15 * FRI',
  '0 9 1-7 * *',
  '0 9 1-5 * SAT',
  '0 9 1-17 * MON',
  '0 9 1-7/2 * MON',
  '0 9 1,2,3,4,5,6,7 * MON',
  '1-7 1-7 * 1-7 1-7',
  '0 9 * * MON#1',
  '0 9 * * MON#L',
  '@weekly',
])('%s is accepted', async (cron) => {
  const { jobs, report } = deploy();
  await jobs.schedules.upsert('a', report, { cron });
  expect(await readCrons()).toEqual([{ cron }]);
});

test('the advice gives one run a month', () => {
  const days = (cron: string) =>
    slotTimes(cron, 'UTC')
      .between(Date.UTC(2027, 2, 1), Date.UTC(2027, 3, 1), 31)
      .map((at) => new Date(at).getUTCDate());
  const weekdays = ['MON#1', 'TUE#2', 'FRI#L'];
  expect(weekdays.map((weekday) => days(`0 9 * * ${weekday}`))).toEqual([[1], [9], [26]]);
});

test.for([TRAP, '0 9 08-14 * fri', ' 0 9  25-31 * SUN ', '0 9 1-7,15-21 * MON', '0 0 1-7 * */7'])(
  '%j is refused by upsert, in a transaction and over HTTP',
  async (cron) => {
    const { jobs, report } = deploy();
    const refusal = { problems: [{ path: 'cron', message: expect.stringMatching(ADVICE) }] };
    await expect(jobs.schedules.upsert('a', report, { cron })).rejects.toMatchObject(refusal);
    await expect(
      jobs.transaction(pool, (tx) => jobs.schedules.upsert('a', report, { cron, tx })),
    ).rejects.toMatchObject(refusal);
    const body = { cron, time_zone: 'UTC', queue: 'q', type: 't', payload: null };
    const put = await app.call('PUT', '/v1/schedules/a', { body });
    expect([put.status, JSON.stringify(put.body)]).toEqual([400, expect.stringContaining('MON#1')]);

    await app.call('PUT', '/v1/schedules/a', { body: { ...body, cron: '@daily' } });
    expect(await app.call('PATCH', '/v1/schedules/a', { body: { cron } })).toMatchObject({
      status: 400,
    });
    expect(await readCrons()).toEqual([{ cron: '@daily' }]);
  },
);

test('code with a new or changed line does not start', async () => {
  await expect(deploy(TRAP).jobs.start()).rejects.toThrow(ADVICE);
  await deploy('@daily').jobs.runDue();
  await expect(deploy(TRAP).jobs.start()).rejects.toThrow(ADVICE);
  expect(await readCrons()).toEqual([{ cron: '@daily' }]);
});

test('a stored line can be saved again, and its other fields can change', async () => {
  const { jobs, report } = deploy();
  await jobs.schedules.upsert('a', report, { cron: '@daily' });
  await storeTrap();
  await jobs.schedules.upsert('a', report, { cron: TRAP, overlap: 'skip' });
  const edit = await app.call('PATCH', '/v1/schedules/a', { body: { time_zone: 'Europe/Oslo' } });
  expect(edit).toMatchObject({ status: 200, body: { cron: TRAP, overlap: 'skip' } });
});

test('code with a stored line starts and fires, also after a rollback to it', async () => {
  await deploy('@daily').jobs.runDue();
  await storeTrap();
  const { jobs, runs } = deploy(TRAP);
  await jobs.runDue();
  await advanceAllClocks(pool, '8 d');
  await jobs.runDue();
  expect(runs).toHaveLength(1);

  for (const cron of ['0 9 * * MON#1', TRAP]) {
    await advanceAllClocks(pool, '1 d');
    await deploy(cron).jobs.runDue();
    expect(await readCrons()).toEqual([{ cron }]);
  }
});

test('a stored line is a warning, until it is rewritten', async () => {
  const { jobs, report } = deploy();
  const problems = async () =>
    (await pool.query(`select leasehold.problems() -> 'problems' as list`)).rows[0].list;
  await jobs.schedules.upsert('a', report, { cron: '0 9 1,15 1-7 MON-FRI' });
  expect(await problems()).toEqual([]);
  await storeTrap();
  expect(await problems()).toMatchObject([
    { kind: 'ambiguous_cron', severity: 'warning', queue: 'report', schedule: 'a', count: 1 },
  ]);
  await jobs.schedules.upsert('a', report, { cron: '0 9 * * MON#1' });
  expect(await problems()).toEqual([]);
});
