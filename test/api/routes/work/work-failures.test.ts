import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { defineJob } from '../../../../shared/handlers/define-job.ts';
import type { Job } from '../../../../shared/handlers/define-job.ts';
import { createRegistry } from '../../../../shared/handlers/registry.ts';
import { addJob, expireLease, makeDue } from '../../../support/sql/lease-core.ts';
import { useScriptedWork } from '../../support/scripted-work.ts';

const scripted = await useScriptedWork();

describe('S1.10 an attempt counts from the moment the job is taken', () => {
  test('the handler sees the number, and a failure does not change it', async () => {
    const seen: number[] = [];
    scripted.behaviours.set('fails', (_context, attempt) => {
      seen.push(attempt);
      throw new Error('boom');
    });
    const id = await scripted.enqueue('fails', { max_attempts: 2 });
    expect((await scripted.work()).body).toMatchObject({
      outcome: 'retrying',
      code: 'handler_error',
    });
    expect(await scripted.job(id)).toMatchObject({ state: 'retrying', attempt: 1 });
    await makeDue(scripted.app.database.pool, id);
    expect((await scripted.work()).body).toMatchObject({
      outcome: 'dead',
      code: 'handler_error',
      attempt: 2,
    });
    expect(await scripted.job(id)).toMatchObject({
      state: 'dead',
      dead: { reason: 'attempts_used_up', error: { message: 'boom' } },
    });
    expect(seen).toEqual([1, 2]);
  });
});

test('an invalid payload makes the job dead at once, and the error lists the invalid fields', async () => {
  const job = { queue: 'scripted', type: 'run', payload: { behaviour: 5 } };
  const id = await addJob(scripted.app.database.sql, job);
  expect((await scripted.work()).body).toMatchObject({ outcome: 'dead', code: 'invalid_payload' });
  expect(await scripted.job(id)).toMatchObject({
    state: 'dead',
    attempt: 1,
    dead: { error: { code: 'invalid_payload', problems: [{ path: 'behaviour' }] } },
  });
});

test('a job of an unknown type or schema version waits for a newer deployment, without spending an attempt', async () => {
  const knows = (type: string, schemaVersions: readonly number[]): Job =>
    defineJob({ queue: 'scripted', type, schemaVersions, schema: z.unknown(), run: () => 1 });
  const older = { handlers: createRegistry([knows('run', [1])]) };
  const newer = { handlers: createRegistry([knows('run', [1, 2]), knows('other', [1])]) };
  const jobs = [
    { code: 'unknown_type', id: await scripted.enqueue('', { type: 'other' }) },
    { code: 'unsupported_schema_version', id: await scripted.enqueue('', { schema_version: 2 }) },
  ];
  for (const _ of jobs) await scripted.work(older);
  for (const { code, id } of jobs) {
    expect(await scripted.job(id)).toMatchObject({
      state: 'scheduled',
      waiting_for: 'time',
      attempt: 0,
      attempts: [{ outcome: 'released', error: { code } }],
    });
  }
  for (const { id } of jobs) {
    await makeDue(scripted.app.database.pool, id);
    const { body } = await scripted.work(newer);
    expect(body).toMatchObject({ outcome: 'succeeded', job_id: id, attempt: 1 });
  }
});

describe('anything that a handler throws is stored, and the lease ends', () => {
  test.each([
    ['null', null],
    ['undefined', undefined],
    ['text', 'text'],
    ['0', 0],
    ['a symbol', Symbol('x')],
    ['an empty error', new Error('')],
    ['a NUL', new Error('a\u0000b\ud800')],
  ])('%s', async (_name, thrown) => {
    scripted.behaviours.set('throws', () => Promise.reject(thrown as Error));
    const id = await scripted.enqueue('throws');
    expect((await scripted.work()).body).toMatchObject({ outcome: 'retrying' });
    const stored = await scripted.job(id);
    expect(stored).toMatchObject({ state: 'retrying', waiting_for: 'time', lease: null });
    const [attempt] = stored['attempts'] as { error: { message: string } }[];
    expect(attempt?.error.message).not.toBe('');
  });
});

test('an error with a circular cause and 5,000 members is shortened and stored', async () => {
  scripted.behaviours.set('throws', () => {
    const many = new AggregateError(
      Array.from({ length: 5000 }, (_, at) => new Error(`member ${at}`)),
      'the original message',
    );
    many.cause = many;
    throw many;
  });
  const id = await scripted.enqueue('throws');
  await scripted.work();
  const [attempt] = (await scripted.job(id))['attempts'] as { error: { message: string } }[];
  expect(attempt?.error).toMatchObject({ message: 'the original message', error_count: 5000 });
  expect(JSON.stringify(attempt).length).toBeLessThan(10_000);
});

describe('a job whose result cannot be stored succeeds, and runs once', () => {
  test.each([
    ['a BigInt of 1,001 digits', 10n ** 1000n],
    ['too much data', 'x'.repeat(5_000_000)],
  ])('%s', async (_name, result) => {
    let runs = 0;
    scripted.behaviours.set('answers', ({ progress }) => {
      runs += 1;
      progress('a\u0000b');
      return result;
    });
    const id = await scripted.enqueue('answers');
    expect((await scripted.work()).body).toMatchObject({
      outcome: 'succeeded',
      result_problem: expect.any(String) as string,
    });
    expect((await scripted.work()).body).toMatchObject({ outcome: 'empty' });
    expect(runs).toBe(1);
    expect(await scripted.job(id)).toMatchObject({
      state: 'succeeded',
      result: null,
      result_problem: expect.any(String) as string,
    });
  });
});

test('a handler that blocks until its lease is over gets lease_lost, and the job runs again', async () => {
  scripted.behaviours.set('burns', async () => {
    // The lease ends while the handler blocks and sends no heartbeat.
    await expireLease(scripted.app.database.pool, id);
    scripted.behaviours.set('burns', () => 'second');
    expect((await scripted.work()).body).toMatchObject({ outcome: 'succeeded', attempt: 2 });
    return 'first';
  });
  const id = await scripted.enqueue('burns');
  expect((await scripted.work()).body).toMatchObject({ outcome: 'lease_lost', attempt: 1 });
  expect(await scripted.job(id)).toMatchObject({ state: 'succeeded', result: 'second' });
});
