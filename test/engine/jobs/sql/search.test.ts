/** Also covers leasehold.candidate_jobs, leasehold.matches_word, leasehold.payload_path, leasehold.last_error and leasehold.live_state. */
import { beforeEach, describe, expect, test } from 'vitest';

import { callValue } from '../../../../shared/database/call-sql.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { untilBlocked } from '../../../support/locks.ts';
import { addJob } from '../../../support/sql/lease-core.ts';
import { ORDER, withSearch } from '../support/with-search.ts';

const db = await useDatabase();

const { addScene, addRows, addBacklog, pages } = withSearch(db);

let refund: string, running: string, dead: string, retrying: string;
beforeEach(async () => {
  ({ refund, running, dead, retrying } = await addScene());
});

test('finds a job by id, type, tag, key and payload', async () => {
  const words = `${refund} ${refund.slice(-8).toUpperCase()} refund tenant:7 account-1 once ${ORDER} cus_4711 id:cus_4711
    customer.id:cus_4711 856 items.amount:856 sizes:42 gift:true zip:007 https://a.example/\\x`;
  for (const search of [...words.split(/\s+/), 'name:"Ada L"', 'refund 856 once']) {
    expect(await pages({ search }), `search for ${search}`).toEqual([[refund]]);
  }
});

test('every word and every filter must match, and no character is a pattern', async () => {
  const words = String.raw`cus_47 customer name:cus_4711 % *:856 \ a..b: x")||(1==1 1e999999`;
  for (const search of [...words.split(' '), 'refund 857', '857 refund', `${refund} 857`]) {
    expect(await pages({ search }), `search for ${search}`).toEqual([[]]);
  }
  expect(await pages({ search: refund, queue: 'emails' })).toEqual([[]]);
  await expect(pages({ search: 'a '.repeat(101) })).rejects.toThrow(/100 words/);
});

test.for(['title', 'subject', 'text'])(
  'finds the whole words of a %s, in any case',
  async (field) => {
    const title = String.raw`Call Mrs Novak, about her "kettle" (#1027) c++ a\b Müller key_12-34`;
    const id = await addJob(db.sql, { payload: { [field]: title, note: 'some teapot' } });
    const hits = String.raw`call NOVAK kettle 1027 #1027 c++ a\b Müller key_12-34`.split(' ');
    for (const search of [...hits, 'kettle novak', '"mrs novak"'])
      expect(await pages({ search }), `search for ${search}`).toEqual([[id]]);
    for (const search of String.raw`Nova ovak key_12 34 N.vak .* ( [a- \w+ teapo`.split(' '))
      expect(await pages({ search }), `search for ${search}`).toEqual([[]]);
  },
);

test('finds a name anywhere in a payload as people type it, and the code of an error', async () => {
  const payload = { to: [{ name: 'Maria Müller', email: 'j.robinson@tea.test' }, "Zoe O'Hara"] };
  const id = await addJob(db.sql, { payload });
  for (const search of [
    'Maria Müller',
    '"maria müller"',
    'Müller',
    'Muller',
    'zoë o’hara',
    'Robinson',
    'J.Robinson@tea.test',
  ])
    expect(await pages({ search }), `search for ${search}`).toEqual([[id]]);
  for (const search of ['Mül', 'ller', 'Robin'])
    expect(await pages({ search }), `search for ${search}`).toEqual([[]]);
  expect(await pages({ search: 'transient' })).toEqual([[retrying]]);
});

test('finds what people paste', async () => {
  const payload = {
    customer: 'robinson',
    to: { name: 'Łukasz', email: 'Anna.Smith84@Example.com' },
  };
  const id = await addJob(db.sql, { payload });
  for (const search of [
    'anna.smith84@example.com',
    'email:anna.smith84@example.com',
    'customer:Robinson',
    'lukasz',
    'name:Łukasz',
  ])
    expect(await pages({ search }), `search for ${search}`).toEqual([[id]]);
  for (const search of ['smith84@example.com', 'name:Robinson', 'customer:Robin', 'name:lukasz'])
    expect(await pages({ search }), `search for ${search}`).toEqual([[]]);
});

test('a very large payload is searched at every depth', async () => {
  const payload = { file: 'x'.repeat(140_000), user: { id: 'deep' }, kind: 'top' };
  const id = await addJob(db.sql, { payload });
  await db.pool.query(`select leasehold.cancel($1, 'test')`, [id]);
  expect((await pages({ search: 'top user.id:deep' })).flat()).toEqual([id]);
  expect((await pages({ search: 'deep' })).flat()).toEqual([id]);
});

test('a job shows its own options and the start of its last error', async () => {
  expect(await callValue(db.sql, 'get_job', { job_id: refund })).toMatchObject({
    escalate_after: 4,
    retry_for_seconds: null,
    last_error: null,
  });
  expect(await callValue(db.sql, 'get_job', { job_id: retrying })).toMatchObject({
    last_error: { code: 'transient', message: 'm'.repeat(200) },
  });
});

describe('behind many newer jobs', () => {
  test('a search through large payloads stops early, and continues by cursor', async () => {
    await addRows(3, 10_000);
    // The search waits for the table, and its time runs out meanwhile.
    const gate = await db.pool.connect();
    await gate.query('begin; lock leasehold.jobs');
    const searching = pages({ search: 'id:cus_4711' });
    await untilBlocked(db.pool);
    await advanceClock(db.pool, '101 ms');
    await gate.query('commit');
    gate.release();
    const found = await searching;
    expect(found[0]).toEqual([]);
    expect(found.flat()).toEqual([refund]);
  });

  test('finds a job by its state, error, id and queue', async () => {
    await addRows(10, 1);
    for (const [filter, id] of [
      [{ state: 'queued' }, refund],
      [{ state: 'scheduled' }, retrying],
      [{ state: 'running' }, running],
      [{ state: 'dead' }, dead],
      [{ fingerprint: 'permanent' }, dead],
      [{ fingerprint: 'transient' }, retrying],
      [{ search: refund }, refund],
      [{ queue: 'billing' }, refund],
    ] as const) {
      expect(await pages(filter)).toEqual([[id]]);
    }
  });

  test('a backlog hides no other state', { tags: 'slow' }, async () => {
    await addBacklog();
    expect(await pages({ state: 'running' })).toEqual([[running]]);
    expect(await pages({ state: 'scheduled' })).toEqual([[retrying]]);
    expect((await pages({ state: 'queued', type: 'Refund.issue' })).flat()).toEqual([refund]);
  });
});

test(
  'unfinished jobs and whole ids come on the first page, and others by cursor',
  { tags: 'release' },
  async () => {
    await addRows(100_000, 1);
    for (const [filter, id] of [
      [{ state: 'queued' }, refund],
      [{ state: 'scheduled' }, retrying],
      [{ state: 'running' }, running],
      [{ state: 'dead' }, dead],
      [{ fingerprint: 'permanent' }, dead],
      [{ fingerprint: 'transient' }, retrying],
      [{ search: refund }, refund],
    ] as const) {
      expect(await pages(filter)).toEqual([[id]]);
    }
    const found = await pages({ queue: 'billing' });
    expect(found[0]).toEqual([]);
    expect(found.flat()).toEqual([refund]);
  },
);

test('a backlog lists each of its jobs once, newest first', { tags: 'release' }, async () => {
  await addBacklog();
  const ids = (await pages({ state: 'queued' })).flat();
  expect(ids).toHaveLength(5101);
  expect(ids).toEqual([...new Set(ids)].sort().reverse());
});
