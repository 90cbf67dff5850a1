/** A user's text goes into every field that takes any, with the name of that field. After the guide's erasure, a dump has none. */
import { execFileSync } from 'node:child_process';
import { chmodSync, existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';

import { defineChat } from '../../../functions/package/ai.ts';
import {
  defineEvent,
  defineJob,
  PermanentError,
  Snooze,
  unchecked,
} from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { OLDEST_POSTGRES } from '../../../functions/platforms/node/migrations/sql.ts';
import { createPgSql } from '../../../functions/platforms/node/pg.ts';
import { startPostgres } from '../../../infra/dev/postgres.ts';
import type { Postgres } from '../../../infra/dev/postgres.ts';
import { migrate } from '../../../infra/migrate.ts';
import { advanceClock, installTestClock, NO_GRACE, useRealDate } from '../../support/clock.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { relay } from '../outbox/support/outbox.ts';

// This file starts its own server, which has the real date.
useRealDate();

/** The Postgres from npm has no pg_dump. */
const BINARIES = `/usr/lib/postgresql/${OLDEST_POSTGRES}`;
const found = existsSync(join(BINARIES, 'bin/pg_dump'));
const reason = found ? '' : ` (left out: install the package postgresql-${OLDEST_POSTGRES})`;

const written = new Set<string>();
function mark(field: string): string {
  written.add(`ada_${field}`);
  return `ada_${field}`;
}
const tag = mark('tag');
const tags = [tag];
const schema = unchecked<string>();
const die = (code: string) => Promise.reject(new PermanentError(mark('error'), { code }));

const paid = defineEvent({ type: 'paid', schema, key: () => mark('event_key') });
const unheard = defineEvent({ type: 'unheard', schema, key: () => mark('unheard_key') });
const left = defineEvent({ type: 'left', schema, key: () => mark('cancel_key') });
const sent = defineEvent({
  type: 'sent',
  schema,
  outbox: { aggregateType: 'order', aggregateId: () => '1' },
});
const leaf = defineJob({
  type: 'leaf',
  on: [sent],
  run: () => mark('result'),
  onCancel: () => mark('on_cancel'),
});
const middle = defineJob({
  type: 'middle',
  schema,
  run: (_job, ctx) => ctx.call('leaf', leaf, mark('grandchild')),
});
const order = defineJob({
  type: 'order',
  schema,
  orderingKey: () => mark('ordering_key'),
  rateLimit: { units: 100, per: '1 day' },
  run: async (_job, ctx) => {
    ctx.log.info(mark('log'), { field: mark('log_field') });
    ctx.progress(0.5, mark('progress'), { data: mark('progress_data') });
    ctx.stream(mark('stream'));
    await ctx.step(mark('step'), () => mark('step_result'));
    await ctx.step('caught', () => die(mark('caught_code'))).catch(() => undefined);
    await ctx.loop(mark('loop'), 0, async (_at, iteration) => {
      await iteration.call('child', middle, mark('child'));
    });
    await ctx.waitFor(paid, { key: mark('event_key') });
    await ctx.waitFor(mark('signal'));
    await ctx.askPerson('ok', mark('question'));
  },
});
const nag = defineJob({
  type: 'nag',
  cancelOn: [{ event: left, key: () => mark('cancel_key') }],
  run: () => Promise.reject(new Snooze('1 day', mark('snooze'))),
});
const fail = defineJob({
  type: 'fail',
  schema,
  run: ({ payload }) => Promise.reject(new PermanentError('No.', { code: payload })),
  onDead: () => undefined,
});
const chat = defineChat({
  type: 'chat',
  access: () => ({ context: mark('chat_context') }),
  tags: () => tags,
  load: () => null,
  save: () => null,
  answer: () => die('no_model'),
});
const fanOut = defineJob({
  type: 'fan-out',
  run: (_job, ctx) =>
    ctx
      .spawn(
        'all',
        Array.from({ length: 1100 }, () => nag.job(undefined, { delay: '1 day' })),
      )
      .then(() => 1),
});
const refund = defineJob({ type: 'refund', schema, run: ({ payload }) => payload });
const trip = defineJob({
  type: 'trip',
  schema,
  run: async ({ payload }, ctx) => {
    if (payload === 'pivot') await ctx.step('ada_pivot', () => 1, { pivot: true, check: 'person' });
    await ctx.step('ada_step', () => 'ada_booking', { undo: refund.job('ada_undo') });
    await ctx.waitFor('never');
  },
});

function createApp(database: pg.Pool) {
  const quiet = () => undefined;
  vi.stubEnv('LEASEHOLD_AUTH_SECRET', crypto.randomUUID());
  return leasehold({
    ...NO_GRACE,
    database,
    jobs: [leaf, middle, order, nag, fail, chat.job, fanOut, refund, trip],
    logger: { info: quiet, warn: quiet, error: quiet },
    access: () => ({ name: 'maria', scopes: ['operate'] }),
  });
}

describe.runIf(found)(`an erasure${reason}`, () => {
  let folder: string;
  let postgres: Postgres;
  let url: string;
  let pool: pg.Pool;
  let jobs: ReturnType<typeof createApp>;
  beforeAll(async () => {
    folder = mkdtempSync(join(tmpdir(), 'leasehold-erasure-'));
    chmodSync(folder, 0o755); // Postgres may run as another user
    postgres = await startPostgres({ dataDir: folder, binaries: BINARIES });
    url = `postgres://${postgres.user}:${postgres.password}@${postgres.host}:${postgres.port}/postgres`;
    pool = new pg.Pool({ connectionString: url });
    await installTestClock(pool);
    await migrate({ connectionString: url });
    jobs = createApp(pool);
  });
  afterAll(async () => {
    await pool.end();
    await postgres.stop();
    for (const path of [folder, postgres.cluster]) rmSync(path, { recursive: true, force: true });
  });

  const dump = () =>
    execFileSync(join(BINARIES, 'bin/pg_dump'), ['--data-only', url], {
      encoding: 'utf8',
      maxBuffer: 1e8,
    });
  const findMarks = () => [...new Set(dump().match(/ada_[a-z_]+/g))].toSorted();
  const toRequest = (method: string, path: string, body: object) =>
    new Request(`http://localhost/leasehold/v1/${path}`, {
      method,
      body: JSON.stringify(body),
      headers: {
        'content-type': 'application/json',
        'sec-fetch-site': 'same-origin',
        'idempotency-key': `ada_request ${path}`,
      },
    });
  async function expectOk(sending: Promise<Response>): Promise<void> {
    const response = await sending;
    expect(response.ok ? '' : await response.text()).toBe('');
  }

  test('S2.5 leaves nothing of the user in a dump, and all of the others', async () => {
    // An older job that is unfinished, as in most apps.
    const others = await jobs.enqueue([leaf.job('bob', { delay: '1 day' }), fail.job('declined')]);
    await jobs.schedules.upsert('bob', leaf, { cron: '0 0 1 1 *', payload: 'bob', tags: ['bob'] });
    await jobs.schedules.upsert(mark('schedule'), leaf, {
      cron: '* * * * *',
      payload: mark('schedule_payload'),
      tags,
    });
    const [workflow, dead] = await jobs.enqueue([
      order.job(mark('payload'), {
        tags,
        headers: { name: mark('header') },
        uniqueKey: mark('unique_key'),
      }),
      fail.job(mark('code'), { tags, dedupKey: mark('dedup_key') }),
      fail.job('declined', { tags }),
      nag.job(undefined, { tags }),
      leaf.job('', { tags, delay: '1 day' }),
      leaf.job('', { tags, delay: '1 day' }),
    ]);
    await advanceClock(pool, '1 min');
    await jobs.runDue();
    for (const event of [paid, unheard, left, sent])
      await jobs.publish(event, mark(`${event.type}_data`), {
        tags,
        headers: { name: mark('event_header') },
      });
    await relay(createPgSql(pool, NODE_PORTS), {
      publish: () => Promise.resolve({ outcome: 'published' }),
    });
    await jobs.sendSignal(workflow, mark('signal'), mark('signal_data'));
    const message = {
      id: mark('message_id'),
      role: 'user',
      parts: [{ type: 'text', text: mark('message') }],
    };
    await expectOk(
      chat.serve(jobs, mark('chat'), toRequest('POST', 'chat', { ...message, version: 0 })),
    );
    await expectOk(
      jobs.fetch(
        toRequest('PATCH', `dead-jobs/${dead.id}`, { owner: mark('owner'), note: mark('note') }),
      ),
    );
    await expectOk(
      jobs.fetch(
        toRequest('POST', 'jobs/retry', { jobs: [dead.id], reason: mark('retry_reason') }),
      ),
    );
    await expectOk(jobs.fetch(toRequest('POST', `schedules/${mark('schedule')}/pause`, {})));
    await jobs.runDue();
    await jobs.answer(workflow, 'ok', mark('answer'));
    await jobs.rerun(dead, { reason: mark('rerun_reason') });
    await jobs.runDue();

    await jobs.schedules.delete(mark('schedule'));
    await jobs.cancelMany({ where: { tag } }, { reason: mark('cancel_reason') });
    await jobs.runDue();
    await pool.query('select leasehold.roll_up_stats(10000)');
    expect(findMarks()).toEqual([...written].toSorted());
    expect((await jobs.deleteMany({ where: { tag } })).results).toEqual([]);

    expect(findMarks()).toEqual([]);
    for (const job of others) expect(await jobs.get(job.id)).toBeDefined();
    expect(
      (await pool.query(`select from leasehold.stats where fingerprint = 'declined'`)).rowCount,
    ).toBeGreaterThan(0);
    await expect(
      pool.query(`delete from leasehold.queue_events where details ->> 'schedule' = 'bob'`),
    ).rejects.toThrow('append-only');
  });

  test.each(['plain', 'pivot'])('of a saga leaves nothing in undos (%s)', async (payload) => {
    const saga = await jobs.enqueue(trip, payload);
    await jobs.runDue();
    await jobs.cancel(saga);
    await jobs.runDue();
    expect(findMarks()).toEqual(expect.arrayContaining(['ada_booking', 'ada_step', 'ada_undo']));
    expect((await jobs.deleteMany({ where: { type: trip } })).results).toEqual([]);
    expect(findMarks()).toEqual([]);
    const rest =
      await pool.query(`select from leasehold.undos union all select from leasehold.rollbacks
      union all select from leasehold.jobs where type = 'refund' union all select from leasehold.job_events where type = 'undo'`);
    expect(rest.rowCount).toBe(0);
  });

  test('takes a tree that is too large for one call', async () => {
    const parent = await jobs.enqueue(fanOut);
    await jobs.runDue();
    await jobs.cancel(parent);
    expect(await jobs.delete(parent)).toMatchObject({
      count: 1,
      results: [{ outcome: 'deleted' }],
    });
    expect((await jobs.list(nag)).jobs).toEqual([]);
  });
});
