/** The sample of docs/guides/digests.md does what the page says, and so do the mistakes that it warns of. */
import { expect, onTestFinished, test, vi } from 'vitest';

import { PermanentError } from '../../../functions/package/index.ts';
import { advanceClock, readClock, useRealDate } from '../../support/clock.ts';
import { startProgram } from '../../support/program.ts';
import { loadDigestApp, readSample } from './support/digest-app.ts';
import type { Mail } from './support/digest-app.ts';
import { useDatabase } from '../../support/fixture.ts';

useRealDate();
const db = await useDatabase();
await db.pool.query(readSample('sql'));

function createApp(sample?: string) {
  const mails: (Mail & { at: number })[] = [];
  const beforeMail = vi.fn<() => Promise<unknown>>();
  const send = async (mail: Mail) => {
    await beforeMail();
    if (mail.bodies.includes('bad')) throw new PermanentError('Rejected.', { code: 'rejected' });
    mails.push({ ...mail, at: await readClock(db.pool) });
  };
  const app = loadDigestApp(db.pgUrl, send, sample);
  onTestFinished(() => app.pool.end());
  return {
    ...app,
    mails,
    beforeMail,
    getSent: () => mails.map(({ bodies }) => bodies),
    readUnsent: async () => {
      const { rows } = await db.pool.query<{ body: string }>(
        'select body from unsent_comments order by id',
      );
      return rows.map(({ body }) => body);
    },
    /** Runs what is due now, and again after each of these times. */
    pass: async (...times: Parameters<typeof advanceClock>[1][]) => {
      await app.jobs.runDue();
      for (const time of times) {
        await advanceClock(db.pool, time);
        await app.jobs.runDue();
      }
    },
    begin: async () => {
      const tx = await db.pool.connect();
      onTestFinished(() => tx.release(true));
      await tx.query('begin');
      return tx;
    },
  };
}

test('a steady stream of 250 comments becomes three mails after half an hour', async () => {
  const { addComment, pass, getSent } = createApp();
  await db.pool.query(
    `insert into unsent_comments (user_id, body) select 'ada', generate_series(1, 242)`,
  );
  for (let minute = 0; minute <= 28; minute += 4) {
    await addComment('ada', `at ${minute}`);
    await pass(minute < 28 ? '4 min' : '1 min');
  }
  expect(getSent()).toEqual([]);
  await pass('1 min', '11 s', '11 s');
  expect(getSent().map(({ length }) => length)).toEqual([100, 100, 50]);
});

test('each comment is sent once, with concurrent producers, a rate limit and a killed worker', async () => {
  const { addComment, pass, mails, beforeMail, readUnsent } = createApp();
  const added: string[] = [];
  const produce = (counts: Record<string, number>) =>
    Promise.all(
      Object.entries(counts).flatMap(([userId, length]) =>
        Array.from({ length }, () => {
          const body = String(added.length);
          added.push(`${userId} ${body}`);
          return addComment(userId, body);
        }),
      ),
    );
  await produce({ ada: 5, bob: 5, eve: 5 });
  await pass();
  await advanceClock(db.pool, '5 min');

  const worker = startProgram(
    process.execPath,
    ['--no-warnings', 'support/digest-process.ts', db.pgUrl],
    {
      cwd: import.meta.dirname,
      env: process.env,
    },
  );
  onTestFinished(() => worker.signal('SIGKILL'));
  expect(await worker.exit).toBeNull();
  const unrecorded = JSON.parse(worker.output()) as Mail;

  // More comments arrive before the job resumes, and between a read and its delete.
  await Promise.all([produce({ ada: 105, bob: 5, eve: 5 }), pass()]);
  beforeMail.mockImplementationOnce(() => produce({ ada: 3, bob: 3, eve: 3 }));
  for (let round = 0; round < 20 && (await readUnsent()).length > 0; round++)
    await pass('2 min', '4 s');

  expect(await readUnsent()).toEqual([]);
  expect(mails.filter(({ key }) => key === unrecorded.key)).toMatchObject([unrecorded]);
  expect(new Set(mails.map(({ key }) => key)).size).toBe(mails.length);
  const sent = mails.flatMap(({ userId, bodies }) => bodies.map((body) => `${userId} ${body}`));
  expect(sent.toSorted()).toEqual(added.toSorted());
  const gaps = mails.map(({ at }, index) => at - (mails[index - 1]?.at ?? 0));
  expect(Math.min(...gaps)).toBeGreaterThanOrEqual(10_000);
});

test('a comment whose lower id commits during a mail gets the next mail', async () => {
  const { jobs, requestDigest, addComment, begin, beforeMail, pass, getSent } = createApp();
  const tx = await begin();
  await tx.query(`insert into unsent_comments (user_id, body) values ('ada', 'slow')`);
  await jobs.enqueue(requestDigest, { userId: 'ada' }, { tx });
  await addComment('ada', 'fast');
  beforeMail.mockImplementationOnce(() => tx.query('commit'));
  await pass('6 min', '6 min', '6 min');
  expect(getSent()).toEqual([['fast'], ['slow']]);
});

test.for([
  ['sendDigest', 'hold the mail beyond maxWait', []],
  ['requestDigest', 'do not delay the mail', [['first']]],
] as const)('overlapping transactions that add %s %s', async ([job, , sent]) => {
  const app = createApp();
  await app.addComment('ada', 'first');
  await app.pass();
  const [earlier, later] = [await app.begin(), await app.begin()];
  await app.jobs.enqueue(app[job], { userId: 'ada' }, { tx: earlier });
  await app.pass('31 min');
  await Promise.all([
    app.jobs.enqueue(app[job], { userId: 'ada' }, { tx: later }),
    earlier.query('commit'),
  ]);
  await app.pass('31 min');
  expect(app.getSent()).toEqual(sent);
  await later.query('commit');
  await app.pass('6 min');
  expect(app.getSent()).toEqual([['first']]);
});

test.for([
  ['debounce sends', readSample('ts'), []],
  [
    'dedupKey strands',
    readSample('ts').replace(/debounce: .*/, 'dedupKey: ({ userId }) => userId,'),
    ['late'],
  ],
] as const)('%s a comment that arrives during the last mail', async ([, sample, unsent]) => {
  const { addComment, beforeMail, pass, readUnsent } = createApp(sample);
  const other = loadDigestApp(db.pgUrl, () => Promise.resolve(), sample);
  onTestFinished(() => other.pool.end());
  beforeMail.mockImplementationOnce(async () => {
    await other.addComment('ada', 'late');
    await other.jobs.runDue();
    // Either worker may have taken the request.
    const requests = `select from leasehold.job_state where queue = 'digest.request'`;
    await expect.poll(async () => (await db.pool.query(requests)).rowCount).toBe(0);
  });
  await addComment('ada', 'first');
  await pass('6 min', '6 min', '1 h');
  expect(await readUnsent()).toEqual(unsent);
});

test('a bad comment blocks only its own user, until its row is deleted', async () => {
  const { jobs, requestDigest, addComment, pass, getSent } = createApp();
  await addComment('ada', 'bad');
  await pass('6 min');
  await addComment('ada', 'for Ada');
  await addComment('bob', 'for Bob');
  await pass('6 min', '1 min', '1 h');
  expect(getSent()).toEqual([['for Bob']]);

  await db.pool.query(`delete from unsent_comments where body = 'bad'`);
  await jobs.enqueue(requestDigest, { userId: 'ada' });
  await pass('6 min');
  expect(getSent()).toEqual([['for Bob'], ['for Ada']]);
});
