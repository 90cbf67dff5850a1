/** The code of an error, from its constructor to each place where the app gets it back. */
import { expect, test } from 'vitest';

import {
  defineJob,
  PermanentError,
  RetryAfter,
  TransientError,
} from '../../../functions/package/index.ts';
import type { DeadJobError } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { callRow } from '../../../shared/database/call-sql.ts';
import { claimJob } from '../../support/sql/lease-core.ts';
import { NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase();
const app = { database: db.pool, logger: new RecordingLog(), ...NO_GRACE };

const CONSTRUCTORS = [
  (code: string) => new PermanentError('No.', { code }),
  (code: string) => new TransientError('No.', { code }),
  (code: string) => new RetryAfter('1 s', 'No.', { code }),
];
const readCode = (error: unknown): unknown => (error as { code: unknown }).code;
const withCode = (code: unknown, error = new Error('No.')) => Object.assign(error, { code });

test.for([
  'CARD_DECLINED',
  'card-declined',
  'Stripe.Declined',
  'auth/no:user',
  '402',
  'x'.repeat(100),
])('an error keeps the code %s', (code) =>
  expect(CONSTRUCTORS.map((create) => create(code).code)).toEqual([code, code, code]),
);

test.for(['The card was declined', '', 'x'.repeat(101), 'a\n', 402])(
  'the code %j is rejected at once',
  (code) => {
    for (const create of CONSTRUCTORS)
      expect(() => create(code as string)).toThrow('a code of up to 100 letters');
  },
);

test('an error takes its message first, as any other does', () => {
  const create = (...args: unknown[]): unknown => Reflect.construct(PermanentError, args);
  const text = { code: 'handler_error', message: 'Only a text' };
  expect(create('Only a text')).toMatchObject(text);
  expect(create('Only a text', { cause: 7 })).toMatchObject({ ...text, cause: 7 });
  expect(() => create('gone', 'A text')).toThrow('takes (message, { code, cause })');
});

test.for([
  ['class', new PermanentError('No.', { code: 'Card.DECLINED' }), { code: 'Card.DECLINED' }],
  ['text', withCode('ECONNRESET'), { code: 'handler_error', own_code: 'ECONNRESET' }],
  ['number', withCode(11_000), { code: 'handler_error', own_code: 11_000 }],
  [
    'field',
    withCode('No funds', new PermanentError('No.', { code: 'x' })),
    { code: 'handler_error', own_code: 'No funds' },
  ],
] as const)(
  'a code comes back from a step, from a child and to onDead: %s',
  async ([name, thrown, stored]) => {
    const deaths: DeadJobError[] = [];
    const options = {
      maxAttempts: 1,
      onDead: (_job: unknown, error: DeadJobError) => void deaths.push(error),
    };
    const fail = () => Promise.reject(thrown);
    const plain = defineJob({ type: `${name}.plain`, ...options, run: fail });
    const stepped = defineJob({
      type: `${name}.stepped`,
      ...options,
      run: (_job, ctx) => ctx.step('a', fail, { maxAttempts: 1 }),
    });
    const parent = defineJob({
      type: name,
      run: async (_job, ctx) => [
        await ctx.step('own', fail, { maxAttempts: 1 }).catch(readCode),
        await ctx.call('plain', plain).catch(readCode),
        await ctx.call('stepped', stepped).catch(readCode),
      ],
    });
    const jobs = leasehold({ ...app, jobs: [parent, plain, stepped] });
    const { id } = await jobs.enqueue(parent);
    await jobs.runDue();
    expect((await jobs.get(id))?.result).toEqual([thrown.code, thrown.code, thrown.code]);
    expect(deaths.map(({ code, own_code }) => ({ code, own_code }))).toEqual([stored, stored]);
  },
);

test('the parent gets any code that the pull worker of its child has reported', async () => {
  const child = defineJob({ type: 'pulled' });
  const parent = defineJob({
    type: 'caller',
    run: (_job, ctx) => ctx.call('a', child).catch(readCode),
  });
  const jobs = leasehold({ ...app, jobs: [parent, child] });
  const { id } = await jobs.enqueue(parent);
  await jobs.runDue();
  const { job_id, fencing_token } = await claimJob(db.sql, 'pulled', 'python');
  const error = { code: 'Card declined!', message: 'No.' };
  await callRow(db.sql, 'fail', {
    job_id,
    owner: 'python',
    fencing_token,
    class: 'permanent',
    error,
  });
  await jobs.runDue();
  expect((await jobs.get(id))?.result).toBe('Card declined!');
});
