import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { runOnce } from '../../../functions/package/testing.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { createNewJob } from '../../../shared/jobs/enqueue.ts';
import type { EnqueueOptions } from '../../../shared/jobs/options.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { unchecked } from '../../../shared/lib/standard-schema.ts';
import type { StandardSchema } from '../../../shared/lib/standard-schema.ts';

const sendWelcome = defineJob({
  type: 'email.welcome',
  schema: z.object({ to: z.email(), copies: z.number().optional() }),
  maxAttempts: 5,
});
const TO = { to: 'ada@example.com' };
const circle: unknown[] = [];
circle.push(circle);

async function errorOf(adding: Promise<unknown>): Promise<LeaseholdError> {
  const thrown: unknown = await adding.catch((error: unknown) => error);
  if (thrown instanceof LeaseholdError) return thrown;
  throw new Error('was accepted');
}

describe('a job that is added', () => {
  test('has a queue of its own, a new id and the attempts of its definition', async () => {
    expect(await createNewJob(sendWelcome, [TO])).toEqual({
      id: expect.stringMatching(/^[0-9a-f-]{14}7/) as string,
      type: 'email.welcome',
      queue: 'email.welcome',
      payload: TO,
      max_attempts: 5,
    });
  });

  test('keeps the attempts of its definition if the given ones are undefined', async () => {
    const options = { maxAttempts: undefined } as unknown as EnqueueOptions;
    expect(await createNewJob(sendWelcome, [TO, options])).toMatchObject({ max_attempts: 5 });
  });

  test('takes the given options', async () => {
    const id = '01900000-0000-7000-8000-000000000001';
    const same: EnqueueOptions = {
      id,
      priority: 'high',
      tags: ['new'],
      headers: { source: 'shop' },
    };
    const keys = { dedupKey: 'ada', onDuplicate: 'replace', orderingKey: 'customer-7' };
    const added = await createNewJob(sendWelcome, [
      TO,
      { ...same, ...keys, maxAttempts: 2, delay: '10 min' },
    ]);
    expect(added).toMatchObject({
      ...same,
      dedup_key: 'ada',
      on_duplicate: 'replace',
      ordering_key: 'customer-7',
      max_attempts: 2,
      delay_ms: 600_000,
    });
    const at = new Date(Date.UTC(2030, 0, 1));
    expect(await createNewJob(sendWelcome, [TO, { runAt: at }])).toMatchObject({
      run_at: '2030-01-01T00:00:00.000Z',
    });
  });

  test('cannot have both a delay and a time', async () => {
    const both = { delay: '1 s', runAt: new Date() } as const;
    expect(await errorOf(createNewJob(sendWelcome, [TO, both]))).toMatchObject({
      code: 'invalid_request',
      message: 'Specify either "delay" or "runAt", not both.',
    });
  });

  test('needs no payload without a schema', async () => {
    const cleanUp = defineJob({ type: 'clean.up', cron: '0 3 * * *' });
    expect(await createNewJob(cleanUp, [])).toMatchObject({ payload: null });
    // @ts-expect-error -- a schedule has no payload to add the job with
    defineJob({ type: 'clean.up', schema: z.object({ days: z.number() }), cron: '0 3 * * *' });
  });
});

describe('the payload is checked as the worker will read it', () => {
  test('and the error names each wrong field', async () => {
    const error = await errorOf(createNewJob(sendWelcome, [{ to: 'ada', copies: '2' }]));
    expect(error.code).toBe('invalid_request');
    expect(error.problems.map(({ path }) => path)).toEqual(['payload.to', 'payload.copies']);
    expect(error.message).toMatch(
      /^The payload of "email\.welcome" does not match its schema: payload\.to: .+; payload\.copies: /,
    );
  });

  test('so a schema that fits only before it is stored is refused, and one that reads the stored form is not', async () => {
    const at = new Date(Date.UTC(2030, 0, 1));
    const withUrl = defineJob({ type: 'remind', schema: z.object({ at: z.instanceof(URL) }) });
    const { problems } = await errorOf(createNewJob(withUrl, [{ at: new URL('https://a.test') }]));
    expect(problems).toMatchObject([{ path: 'payload.at' }]);
    const withText = defineJob({ type: 'remind', schema: z.object({ at: z.coerce.date() }) });
    expect(await createNewJob(withText, [{ at }])).toMatchObject({ payload: { at: at.toJSON() } });
  });

  test.each([
    ['a BigInt of 1,001 digits', { copies: 10n ** 1000n }],
    ['a circle', circle],
  ])('%s cannot be stored', async (_name, payload) => {
    const any = defineJob({ type: 'any', schema: unchecked<unknown>() });
    expect((await errorOf(createNewJob(any, [payload]))).message).toMatch(
      /^The payload of "any" cannot be written as JSON: payload\.\w+ (?:has more than 1000 digits|contains itself)\.$/,
    );
  });

  test('with any library of Standard Schema, also if it answers later', async () => {
    const schema: StandardSchema<{ readonly n: number }> = {
      '~standard': {
        version: 1,
        vendor: 'ours',
        validate: async () => ({ issues: [{ message: 'too odd', path: ['list', { key: 0 }] }] }),
      },
    };
    const { problems } = await errorOf(
      createNewJob(defineJob({ type: 'odd', schema }), [{ n: 1 }]),
    );
    expect(problems).toEqual([{ path: 'payload.list[0]', message: 'too odd' }]);
  });

  test('what is stored is the input of the schema, and `run` gets its output', async () => {
    const cleanUp = defineJob({
      type: 'clean.up',
      schema: z.object({ days: z.number().default(7) }),
      run: (job) => job.payload.days,
    });
    expect(await createNewJob(cleanUp, [{}])).toMatchObject({ payload: {} });
    expect(await runOnce(cleanUp, {})).toMatchObject({ result: 7 });
  });
});

test('a job without `run` is only added here; `implement` adds the code', () => {
  const implemented = sendWelcome.implement(() => undefined);
  expect(createRegistry([sendWelcome]).queues).toEqual([]);
  expect(
    createRegistry([implemented]).getQueue('email.welcome')?.find('email.welcome'),
  ).toBeDefined();
  expect(implemented).toMatchObject({ type: sendWelcome.type, queue: sendWelcome.queue });
});
