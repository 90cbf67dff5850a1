/**
 * The same query gives the same values over HTTP and over TCP, in a time zone with daylight saving time.
 *
 * The raw drivers differ: in the offset of a `Date`, in arrays bound to jsonb, in the type of bytes, and `date`
 * becomes local midnight. So our port accepts only text, numbers, booleans and null as parameters, and its row types
 * do not use the time zone of the process.
 */
import { uuidv7 } from 'uuidv7';
import { describe, expect, test, vi } from 'vitest';

import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import { readSchemaVersion } from '../../../shared/database/schema.ts';
import { readPoll } from '../../../shared/dispatch/poll.ts';
import { enqueue, enqueueBatch } from '../../../shared/jobs/enqueue.ts';
import type { Job, JobSearchPage } from '../../../shared/jobs/schemas.ts';
import type { JsonValue } from '../../../shared/lib/json.ts';
import type { Sql, SqlValue } from '../../../shared/lib/ports.ts';
import { tryClaim } from '../../support/sql/lease-core.ts';
import { useDatabase } from '../../support/fixture.ts';

vi.stubEnv('TZ', 'America/New_York');
const db = await useDatabase();
const { http } = db;

/** Makes values comparable by type and by bytes. */
function comparable(value: unknown): unknown {
  if (value instanceof Date) return `Date ${value.toISOString()}`;
  if (value instanceof Uint8Array) {
    return `${value.constructor.name} ${Buffer.from(value).toString('hex')}`;
  }
  if (Array.isArray(value)) return value.map(comparable);
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([key, inner]) => [key, comparable(inner)]));
}

async function queryBoth(text: string, values: readonly SqlValue[] = []): Promise<unknown> {
  const [overHttp, overTcp] = await Promise.all([
    http.sql.query(text, values),
    db.sql.query(text, values),
  ]);
  expect(comparable(overHttp)).toEqual(comparable(overTcp));
  return comparable(overHttp);
}

describe('values are the same with both drivers', () => {
  test('this process does not run in UTC', () => {
    expect(new Date('2026-07-01T00:00:00Z').getTimezoneOffset()).toBe(240);
  });

  test.each<[string, string, SqlValue, unknown]>([
    [
      'a time as its ISO text',
      'timestamptz',
      '2026-03-08T07:30:00.123Z',
      'Date 2026-03-08T07:30:00.123Z',
    ],
    [
      'a time in the hour that does not exist in New York',
      'timestamptz',
      '2026-03-08T02:30:00-05:00',
      'Date 2026-03-08T07:30:00.000Z',
    ],
    [
      'a time in the hour that comes twice',
      'timestamptz',
      '2026-11-01T06:30:00Z',
      'Date 2026-11-01T06:30:00.000Z',
    ],
    ['a date', 'date', '2026-03-08', '2026-03-08'],
    ['a time without a zone', 'timestamp', '2026-03-08 02:30:00', '2026-03-08 02:30:00'],
    ['bytes as hex', 'bytea', String.raw`\x00ff7f`, 'Uint8Array 00ff7f'],
    ['no bytes', 'bytea', String.raw`\x`, 'Uint8Array '],
    ['a 64-bit number', 'bigint', '9007199254740993', '9007199254740993'],
    ['a decimal', 'numeric', '1.50', '1.50'],
    ['a small number', 'int', -7, -7],
    ['a float', 'float8', 0.1, 0.1],
    ['a large float', 'float8', 1e21, 1e21],
    ['true', 'boolean', true, true],
    ['false as text', 'text', false, 'false'],
    ['null', 'text', null, null],
    ['null as jsonb', 'jsonb', null, null],
    ['the json null', 'jsonb', 'null', null],
    ['a list with NULL', 'int[]', '{1,NULL,3}', [1, null, 3]],
    [
      'a list of texts',
      'text[]',
      String.raw`{"a,b","NULL",NULL,"","\\\""}`,
      ['a,b', 'NULL', null, '', String.raw`\"`],
    ],
    ['an empty list', 'text[]', '{}', []],
    [
      'nested lists',
      'int[]',
      '{{1,2},{3,4}}',
      [
        [1, 2],
        [3, 4],
      ],
    ],
    [
      'nested json lists',
      'jsonb',
      '[[1,[]],[null,["{1,2}"]]]',
      [
        [1, []],
        [null, ['{1,2}']],
      ],
    ],
    ['an empty json list', 'jsonb', '[]', []],
    ['the json text "1"', 'jsonb', '"1"', '1'],
    ['a json number beyond 2^53', 'jsonb', '{"n":9007199254740993}', { n: 9_007_199_254_740_992 }],
    ['text that looks like json', 'text', '{"a":1}', '{"a":1}'],
    ['a backslash, quotes, a line break', 'text', 'a\\b"c\'d\n\te', 'a\\b"c\'d\n\te'],
    ['text beyond the basic plane', 'text', '𝄞 ☃ é é', '𝄞 ☃ é é'],
    ['half a surrogate pair', 'text', 'a\ud800b', 'a\ufffdb'],
    ['empty text', 'text', '', ''],
    [
      'a list of times',
      'timestamptz[]',
      '{"2026-03-08T07:30:00Z",NULL}',
      ['Date 2026-03-08T07:30:00.000Z', null],
    ],
    ['infinity', 'timestamptz', 'infinity', Number.POSITIVE_INFINITY],
  ])('%s (%s)', async (_name, type, value, expected) => {
    expect(await queryBoth(`select $1::${type} as v`, [value])).toEqual([{ v: expected }]);
  });

  test('rows stored by one driver are read alike by both', async () => {
    await db.pool.query(
      'create table public.kept (id text primary key, at timestamptz, day date, raw bytea, doc jsonb)',
    );
    const insert =
      'insert into public.kept values ($1, $2::timestamptz, $3::date, $4::bytea, $5::jsonb)';
    const values = ['2026-03-08T07:30:00Z', '2026-03-08', String.raw`\x00ff`, '[[1],[]]'];
    await http.sql.query(insert, ['http', ...values]);
    await db.sql.query(insert, ['tcp', ...values]);
    const stored = `select count(distinct (at, day, raw, doc::text)::text)::int as n from public.kept`;
    expect(await queryBoth(stored)).toEqual([{ n: 1 }]);
    await queryBoth('select * from public.kept order by id');
  });

  test('errors are the same too', async () => {
    const seen = await Promise.all(
      [http.sql, db.sql].map((sql) =>
        sql.query('select $1::uuid', ['no uuid']).catch((error: unknown) => error),
      ),
    );
    expect(seen[0]).toMatchObject({ code: 'database_error', sqlState: '22P02' });
    expect(JSON.stringify(seen[0])).toBe(JSON.stringify(seen[1]));
  });
});

const PAYLOADS: readonly JsonValue[] = [
  '1',
  1,
  null,
  [],
  {},
  [[1, [null]], [], ['{1,2}']],
  { at: '2026-03-08T07:30:00.123Z', raw: String.raw`\x00ff`, big: '9007199254740993' },
  { text: 'a\\b"c\'d\n 𝄞' },
];

describe('operations work the same with both drivers', () => {
  const order = (sql: Sql) =>
    (sql === http.sql ? [http.sql, db.sql] : [db.sql, http.sql]) as [Sql, Sql];

  test.each(PAYLOADS)(
    'a job with payload %j: each call by one driver can be repeated by the other',
    { tags: 'slow' },
    async (payload) => {
      for (const [one, other] of [order(http.sql), order(db.sql)]) {
        const job = {
          id: uuidv7(),
          queue: 'k5',
          type: 'k5.check',
          payload,
          headers: { trace: 'é' },
        };
        const added = await enqueue(one, { job, actor: 'shop' });
        // The routine compares payloads, so "exists" means that both drivers sent the same value.
        expect(await enqueue(other, { job, actor: 'shop' })).toEqual({
          ...added,
          outcome: 'exists',
        });

        const asked = { queue: 'k5', owner: 'worker-a', claim_id: uuidv7() };
        const taken = await tryClaim(one, asked);
        const again = await tryClaim(other, asked);
        if (taken === undefined || again === undefined) throw new Error('nothing was due');
        const { lease_remaining_ms: _one, run_remaining_ms: _two, ...lease } = taken;
        expect(again).toMatchObject(lease);
        expect(taken).toMatchObject({ job_id: job.id, payload, headers: { trace: 'é' } });

        const { job_id: jobId, fencing_token: fencingToken } = taken;
        const held = { job_id: jobId, owner: 'worker-a', fencing_token: fencingToken };
        const beat = await callRow(one, 'heartbeat', { ...held, step: 1, progress: 'half' });
        const beatAgain = await callRow(other, 'heartbeat', { ...held, step: 1, progress: 'half' });
        if (beat.outcome !== 'held' || beatAgain.outcome !== 'held') throw new Error('lease lost');
        expect(beatAgain.lease_expires_at).toEqual(beat.lease_expires_at);

        const ended = await callRow(one, 'complete', { ...held, result: payload });
        expect(await callRow(other, 'complete', { ...held, result: payload })).toEqual(ended);
        const seen = await callValue<'get_job', Job | null>(one, 'get_job', { job_id: jobId });
        expect(seen).toMatchObject({ state: 'succeeded', payload, result: payload });
        expect(
          JSON.stringify(
            await callValue<'get_job', Job | null>(other, 'get_job', { job_id: jobId }),
          ),
        ).toBe(JSON.stringify(seen));
      }
    },
  );

  test('failing, listing, due queues and the schema version', { tags: 'slow' }, async () => {
    const jobs = PAYLOADS.map((payload) => ({
      id: uuidv7(),
      queue: 'k5 list',
      type: 't',
      payload,
    }));
    const created = await enqueueBatch(http.sql, { jobs, actor: 'shop' });
    const repeated = await enqueueBatch(db.sql, { jobs, actor: 'shop' });
    expect(repeated).toEqual(created.map((job) => ({ ...job, outcome: 'exists' })));

    const taken = await tryClaim(db.sql, { queue: 'k5 list', owner: 'b', claim_id: uuidv7() });
    if (taken === undefined) throw new Error('nothing was due');
    const { job_id: jobId, fencing_token: fencingToken } = taken;
    const failure = {
      job_id: jobId,
      owner: 'b',
      fencing_token: fencingToken,
      error: { code: 'x', message: 'é "1"', at: [[], null] },
      class: 'transient' as const,
    };
    expect(await callRow(db.sql, 'fail', failure)).toEqual(
      await callRow(http.sql, 'fail', failure),
    );

    for (const read of [
      (sql: Sql) =>
        callValue<'list_jobs', JobSearchPage>(sql, 'list_jobs', {
          filter: { queue: 'k5 list' },
          limit: 50,
          before: null,
        }),
      async (sql: Sql) =>
        (await readPoll(sql, { limit: 10, perQueue: 10 })).queues.map((row) => ({
          ...row,
          now: null,
          ended_at: null,
        })),
      (sql: Sql) => readSchemaVersion(sql),
      (sql: Sql) => callValue<'get_job', Job | null>(sql, 'get_job', { job_id: jobId }),
    ]) {
      const [overHttp, overTcp] = await Promise.all([read(http.sql), read(db.sql)]);
      expect(comparable(overHttp)).toEqual(comparable(overTcp));
    }
  });
});
