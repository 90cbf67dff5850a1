/** Workers in other languages call the SQL functions, with errors in the form of their runtimes. */
import { describe, expect, test } from 'vitest';

import { MAX_NOTE_CHARS, MAX_REASON_CHARS } from '../../../../shared/lib/limits.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, attemptsOf, claimJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

describe('leasehold.fail accepts every error that a worker reports', () => {
  const none = 'The worker reported no message.';
  test.each([
    ['U+0000', String.raw`{"code": "e", "message": "a\u0000b"}`, 'e', 'ab'],
    ['half a surrogate pair', String.raw`{"code": "e", "message": "a\udc80b\ud83d"}`, 'e', 'ab'],
    ['a whole pair', String.raw`{"code": "e", "message": "\ud83d\ude00"}`, 'e', '😀'],
    [
      'an escaped backslash',
      String.raw`{"code": "e", "message": "C:\\u0000"}`,
      'e',
      String.raw`C:\u0000`,
    ],
    ['text that is not JSON', 'Traceback: "boom"', 'unknown', 'Traceback: "boom"'],
    ['no message', '{"code": "e"}', 'e', none],
    ['empty texts', '{"code": "", "message": ""}', 'unknown', none],
    ['null', null, 'unknown', none],
    [
      'a long message',
      JSON.stringify({ code: 'e', message: 'm'.repeat(20_000) }),
      'e',
      'm'.repeat(2000),
    ],
  ])('%s', async (_name, error, code, message) => {
    const jobId = await addJob(db.sql, { queue: 'python' });
    const { owner, fencing_token: fencingToken } = await claimJob(db.sql, 'python');
    // Without types, because drivers such as psycopg send text parameters like this.
    const { rows } = await db.pool.query('select outcome from leasehold.fail($1, $2, $3, $4, $5)', [
      jobId,
      owner,
      fencingToken,
      error,
      'permanent',
    ]);
    expect(rows).toEqual([{ outcome: 'dead' }]);
    expect(await attemptsOf(db.pool, jobId)).toMatchObject([
      { error_code: code, error: { code, message } },
    ]);
  });
});

test('leasehold.release and leasehold.escalate shorten long texts', async () => {
  const jobId = await addJob(db.sql, { queue: 'texts' });
  const first = await claimJob(db.sql, 'texts');
  await db.pool.query('select leasehold.release($1, $2, $3, $4)', [
    jobId,
    first.owner,
    first.fencing_token,
    'r'.repeat(MAX_REASON_CHARS + 1),
  ]);
  const second = await claimJob(db.sql, 'texts');
  await db.pool.query('select leasehold.escalate($1, $2, $3, $4)', [
    jobId,
    second.owner,
    second.fencing_token,
    'q'.repeat(MAX_NOTE_CHARS + 1),
  ]);
  const { rows } = await db.pool.query(
    `select details ->> 'reason' as reason, details ->> 'question' as question from leasehold.job_events
     where job_id = $1 and type in ('released', 'escalated') order by id`,
    [jobId],
  );
  expect(rows).toEqual([
    { reason: 'r'.repeat(MAX_REASON_CHARS), question: null },
    { reason: 'asked_for_human', question: 'q'.repeat(MAX_NOTE_CHARS) },
  ]);
});
