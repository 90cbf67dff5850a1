/** Dates, big integers, maps, sets and bytes keep their types on every way into a job and out of it. */
import * as fc from 'fast-check';
import { uuidv7 } from 'uuidv7';
import { beforeEach, describe, expect, expectTypeOf, test } from 'vitest';
import { z } from 'zod';

import { createClient as createSmallClient } from '../../../functions/package/client.ts';
import {
  defineEvent,
  defineJob,
  PermanentError,
  unchecked,
} from '../../../functions/package/index.ts';
import type { Enqueued, Stored } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { rehearse, runOnce } from '../../../functions/package/testing.ts';
import { createFullClient, work } from '../../../functions/package/pull.ts';
import { callSql } from '../../../shared/database/call-sql.ts';
import { checkRequest } from '../../../shared/jobs/new-job.ts';
import { decode, encode } from '../../../shared/lib/values.ts';
import { advanceAllClocksTo, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase();

const ISO = '2030-01-31T12:00:00.000Z';
const AT = new Date(ISO);
const VALUE = {
  at: AT,
  cents: 2n ** 64n,
  seen: new Map([[7n, { days: new Set([AT]) }]]),
  file: new Uint8Array([0, 255, 1]),
  text: ISO,
};
const JSON_FORM = {
  at: ISO,
  cents: '18446744073709551616',
  seen: [['7', { days: [ISO] }]],
  file: 'AP8B',
  text: ISO,
};
const schema = z.object({
  at: z.date(),
  cents: z.bigint(),
  seen: z.map(z.bigint(), z.object({ days: z.set(z.date()) })),
  file: z.instanceof(Uint8Array),
  text: z.string(),
});

const typed = defineJob({ type: 'typed', schema, run: ({ payload }) => payload });
const echo = defineJob({
  type: 'echo',
  schema: unchecked<unknown>(),
  run: ({ payload }) => payload,
});
const batch = defineJob({
  type: 'batch',
  schema,
  runBatch: (all) => all.forEach((job) => job.succeed(job.payload)),
});
const finishing = defineJob({
  type: 'finishing',
  schema,
  run: ({ payload }, { finish }) => finish(db.pool, async () => payload),
});
const dated = defineJob({
  type: 'dated',
  schema: z.object({ at: z.date(), now: z.date().default(() => new Date()) }),
  run: ({ payload }) => payload,
});
const flow = defineJob({
  type: 'flow',
  run: async (_job, ctx) => {
    const step = await ctx.step('step', () => VALUE);
    await ctx.spawn('children', [echo.job('plain'), typed.job(VALUE)]);
    const children = (await ctx.join('children')).map(({ result }) => result);
    await ctx.loop('loop', 0n, async (count, inner) => {
      if (count === 0n) return 1n;
      // The job waits here, so the next attempt reads all of the above from the database.
      await inner.waitFor('go');
      if (count !== 1n) throw new Error('The value of the iteration has lost its type.');
      return undefined;
    });
    return { step, children, signal: (await ctx.waitFor('data'))?.payload };
  },
});
const booking = defineJob({
  type: 'booking',
  run: (_job, ctx) => ctx.transaction('book', db.pool, async () => VALUE),
});
const happened = defineEvent({ type: 'happened', schema });
const listener = defineJob({ type: 'listener', on: [happened], run: ({ payload }) => payload });
const mourned: unknown[] = [];
const dying = defineJob({
  type: 'dying',
  schema,
  cron: { pattern: '0 3 1 1 *', payload: VALUE },
  run: () => Promise.reject(new PermanentError('It is broken.', { code: 'broken' })),
  onDead: ({ payload }) => void mourned.push(payload),
});
const refused = () => Object.assign(new Error('refused'), { code: 'ECONNREFUSED' });
const fail = () => Promise.reject(new TypeError('fetch failed', { cause: refused() }));
const failing = defineJob({ type: 'failing', maxAttempts: 1, run: fail });
const catching = defineJob({
  type: 'catching',
  run: async (_job, ctx) => {
    const [settled] = await ctx.step('all', () => Promise.allSettled([fail()]));
    return [
      (settled as PromiseRejectedResult).reason as unknown,
      await ctx.step('one', fail, { maxAttempts: 1 }).catch((error: unknown) => error),
      await ctx.call('child', failing).catch((error: unknown) => error),
    ];
  },
});
const opaque = defineJob({
  type: 'opaque',
  schema: z.string(),
  run: ({ payload }, ctx) => {
    // @ts-expect-error -- it cannot be stored
    if (payload === 'loop') return ctx.loop('loop', /a/, () => undefined);
    // @ts-expect-error -- it cannot be stored
    return payload === 'step' ? ctx.step('step', () => /a/) : /a/;
  },
});
const NEXT_SLOT = 'select next_slot_at from leasehold.schedules where type = $1';
const FLOW = { step: VALUE, children: ['plain', VALUE], signal: VALUE };

const createApp = () =>
  leasehold({
    jobs: [
      typed,
      echo,
      batch,
      finishing,
      dated,
      flow,
      booking,
      listener,
      dying,
      failing,
      catching,
      opaque,
    ],
    ...NO_GRACE,
    database: db.pool,
    logger: new RecordingLog(),
    access: () => ({ name: 'test', scopes: 'everything' }),
  });
let jobs: ReturnType<typeof createApp>;
beforeEach(() => void (jobs = createApp()));
const BASE = 'https://shop.test/leasehold';
const client = createFullClient({
  url: BASE,
  token: 'any',
  fetch: (request) => jobs.fetch(request),
});

async function call(method: string, path: string, body?: unknown) {
  const headers = { authorization: 'Bearer any', 'content-type': 'application/json' };
  const init = { method, headers, ...(body !== undefined && { body: JSON.stringify(body) }) };
  const response = await jobs.fetch(new Request(`${BASE}/v1${path}`, init));
  return { status: response.status, body: (await response.json()) as Record<string, unknown> };
}

async function resultOf({ id }: { readonly id?: unknown }): Promise<unknown> {
  await jobs.runDue();
  const job = await jobs.get(String(id));
  expect(job).toMatchObject({ state: 'succeeded' });
  return job?.result;
}

async function addBySql(type: string, payload: string, types: string) {
  const id = uuidv7();
  const text = 'select leasehold.enqueue($1, $2, $2, $3, p_payload_types => $4)';
  await db.pool.query(text, [id, type, payload, types]);
  return { id };
}

describe('leasehold/client has only JSON', () => {
  const small = createSmallClient<typeof jobs>({
    url: BASE,
    token: 'any',
    fetch: (request) => jobs.fetch(request),
  });

  test('a result is its JSON, also in its type', async () => {
    const { id } = await jobs.enqueue(typed, VALUE);
    await jobs.runDue();
    const result = (await small.get('typed', id))?.result;
    expect(result).toEqual(JSON_FORM);
    expectTypeOf(result).toEqualTypeOf<
      | {
          at: string;
          cents: string;
          seen: [string, { days: string[] }][];
          file: string;
          text: string;
        }
      | undefined
    >();
    expect(await small.get('echo', id)).toBeUndefined();
    expect(await small.get('no-id')).toBeUndefined();
  });

  test.for([
    ['Map', new Map([[1, 2]])],
    ['Set', new Set([1])],
    ['BigInt', 1n],
    ['Uint8Array', VALUE.file],
  ] as const)('a payload with a %s throws, and names the other client', async ([name, value]) => {
    const message = `${name} is not JSON: use createFullClient from leasehold/pull.`;
    const payload: unknown = { list: [value] };
    await expect(small.enqueue('echo', payload)).rejects.toThrow(message);
    await expect(small.enqueue([{ type: 'echo', payload }])).rejects.toThrow(message);
    await expect(small.sendSignal(uuidv7(), 'data', payload)).rejects.toThrow(message);
  });
});

describe('types survive', () => {
  test.for(
    Object.entries({
      enqueue: () => jobs.enqueue(typed, VALUE),
      'a transaction': () => jobs.transaction(db.pool, (tx) => jobs.enqueue(typed, VALUE, { tx })),
      'the client': () => client.enqueue('typed', VALUE),
      'a job with a key': () => jobs.enqueue(typed, VALUE, { orderingKey: 'ada' }),
      finish: () => jobs.enqueue(finishing, VALUE),
      'a step that is a transaction': () => jobs.enqueue(booking),
    }),
  )('from the payload to the result: %s', async ([, add]) => {
    const job = await add();
    expect(await resultOf(job)).toEqual(VALUE);
    expect((await client.get(job.id))?.result).toEqual(VALUE);
    expect(await jobs.result(job as Enqueued)).toEqual(VALUE);
  });

  test('in batches', { tags: 'slow' }, async () => {
    const keys = [{}, {}, {}, { dedupKey: 'a' }];
    const added = await jobs.enqueue(keys.map((key) => batch.job(VALUE, key)));
    for (const job of added) expect(await resultOf(job)).toEqual(VALUE);
  });

  for (const who of ['the app', 'the client']) {
    test(
      `in steps, children, loops, and a signal from ${who}`,
      who === 'the client' ? { tags: 'slow' } : {},
      async () => {
        const sender = who === 'the app' ? jobs : client;
        const job = await jobs.enqueue(flow);
        await jobs.runDue();
        await sender.sendSignal(job.id, 'data', VALUE);
        expect((await sender.sendSignal(job.id, 'go')).outcome).toBe('woken');
        expect(await resultOf(job)).toEqual(FLOW);
      },
    );
  }

  test('in leasehold/testing', { tags: 'slow' }, async () => {
    const replies = {
      signals: [{ signal: 'go' }, { signal: 'data', payload: VALUE }],
      children: ({ payload }: { payload: unknown }) => ({ result: payload }),
    };
    expect((await runOnce(typed, VALUE)).result).toEqual(VALUE);
    expect(await rehearse(flow, undefined, replies)).toMatchObject({
      result: FLOW,
      enqueued: [{ payload: 'plain' }, { payload: VALUE }],
    });
  });

  test('through a pull worker', async () => {
    const { id } = await client.enqueue('pulled', VALUE);
    const stop = new AbortController();
    const options = { signal: stop.signal, wait: '0 s', onEnd: () => stop.abort() } as const;
    await work(client, 'pulled', ({ payload }) => [payload], options);
    expect((await jobs.get(id))?.result).toEqual([VALUE]);
  });

  test(
    'in a schedule, with a date as default, also after an edit of its payload',
    { tags: 'slow' },
    async () => {
      const times = { cron: '@daily', time_zone: 'UTC', type: 'dated' };
      const job = { payload: { at: new Date(0) }, payload_types: { at: 'Date' } };
      await call('PUT', '/schedules/daily', { ...times, ...job });
      expect((await call('PATCH', '/schedules/daily', { payload: { at: ISO } })).status).toBe(200);
      await advanceAllClocksTo(db.pool, NEXT_SLOT, ['dated']);
      await jobs.runDue();
      const id = (await call('GET', '/schedules/daily')).body['last_job_id'];
      const { payload } = (await call('GET', `/jobs/${String(id)}`)).body as {
        payload: { now: string };
      };
      expect(await resultOf({ id })).toEqual({ at: AT, now: new Date(payload.now) });
    },
  );

  test('in the schedules and lists of the app', async () => {
    const options = { cron: '0 3 1 1 *', payload: VALUE };
    expect((await jobs.schedules.upsert('from-code', typed, options)).payload).toEqual(VALUE);
    await jobs.enqueue(typed, VALUE, { tags: ['listed'] });
    expect((await jobs.list(typed, { tag: 'listed' })).jobs).toMatchObject([{ payload: VALUE }]);
  });

  test('from an event to its listener', async () => {
    await jobs.publish(happened, VALUE);
    const [job = {}] = (await jobs.list(listener)).jobs;
    expect(await resultOf(job)).toEqual(VALUE);
  });

  test('from the payload of cron to onDead', { tags: 'slow' }, async () => {
    await jobs.runDue();
    mourned.length = 0;
    await advanceAllClocksTo(db.pool, NEXT_SLOT, ['dying']);
    await jobs.runDue();
    expect(mourned).toEqual([VALUE]);
  });

  test('a repeat with the same id adds nothing, although its default is another date', async () => {
    const job = await jobs.enqueue(dated, { at: AT });
    const first = await resultOf(job);
    expect((await jobs.enqueue(dated, { at: AT }, { id: job.id })).outcome).toBe('exists');
    expect(first).toEqual({ at: AT, now: expect.any(Date) as Date });
  });

  test(
    'in any value, and its JSON is that of JSON.stringify if it has no annotations',
    { tags: 'slow' },
    async () => {
      const key = fc.oneof(fc.string(), fc.constantFrom('__proto__', 'length', 'toJSON', '0'));
      const { value } = fc.letrec<{ value: unknown }>((tie) => ({
        value: fc.oneof(
          { maxDepth: 4 },
          fc.constantFrom(null, true, 'Date', ISO, '12'),
          fc.integer(),
          fc.date({ noInvalidDate: true }),
          fc.bigInt(),
          fc.uint8Array(),
          fc.array(tie('value'), { maxLength: 4 }),
          fc.dictionary(key, tie('value'), { maxKeys: 4, noNullPrototype: true }),
          fc.array(tie('value'), { maxLength: 4 }).map((items) => new Set(items)),
          fc
            .array(fc.tuple(tie('value'), tie('value')), { maxLength: 4 })
            .map((all) => new Map(all)),
        ),
      }));
      const roundTrip = (given: unknown): void => {
        const [text = '', types = null] = encode(given);
        expect(decode(JSON.parse(text), JSON.parse(JSON.stringify(types)))).toEqual(given);
      };
      await fc.assert(fc.property(value, roundTrip), { numRuns: 200 });
      await fc.assert(
        fc.property(fc.jsonValue(), (json) => {
          expect(encode(json)).toEqual([JSON.stringify(json), undefined]);
        }),
      );
    },
  );
});

describe('others see plain JSON', () => {
  test(
    'the API shows readable JSON, search finds it, and a copy runs as the original',
    { tags: 'slow' },
    async () => {
      const job = await jobs.enqueue(typed, VALUE);
      await jobs.runDue();
      const { payload, payload_types, result } = (await call('GET', `/jobs/${job.id}`)).body;
      expect([payload, result]).toEqual([JSON_FORM, JSON_FORM]);
      const found = await client.api.listJobs({ search: `cents:${JSON_FORM.cents}` });
      expect(found.jobs[0]?.id).toBe(job.id);
      const copy = await call('POST', '/jobs', { type: 'typed', payload, payload_types });
      expect(await resultOf(copy.body)).toEqual(VALUE);
    },
  );

  test('a plain job has no annotations, even if it looks like one with annotations', async () => {
    const body = { at: ISO, payload: { at: ISO }, payload_types: { at: 'Date' }, $type: 'Date' };
    const job = await jobs.enqueue(echo, body, { headers: { payload_types: '{"at":"Date"}' } });
    expect(await resultOf(job)).toEqual(body);
    expect((await call('GET', `/jobs/${job.id}`)).body).toMatchObject({
      payload_types: null,
      result_types: null,
    });
  });

  test('another language names the type of a date beside the payload', async () => {
    const job = { type: 'dated', payload: { at: '2030-01-31T13:00:00.000000+01:00' } };
    expect((await call('POST', '/jobs', job)).status).toBe(400);
    const misspelt = await call('POST', '/jobs', { ...job, payload_types: { at: 'date' } });
    expect(JSON.stringify(misspelt.body)).toMatch(/payload_types.*Uint8Array/);
    const added = await call('POST', '/jobs', { ...job, payload_types: { at: 'Date' } });
    expect(await resultOf(added.body)).toMatchObject({ at: AT });
  });
});

describe('annotations from outside do no harm', () => {
  test.for([
    ['a field that is missing', '{"a": 1}', '{"b": {"c": "Date"}}'],
    ['a prototype', '{"a": []}', '{"__proto__": {"x": "Date"}, "a": {"length": "BigInt"}}'],
    ['no date', `["soon", "2030-01-31T12:00", 5]`, '{"0": "Date", "1": "Date", "2": "Date"}'],
    ['no integer', '["1.5", "0x10", ""]', '{"0": "BigInt", "1": "BigInt", "2": "BigInt"}'],
    ['a huge integer', `"${'9'.repeat(1001)}"`, '"BigInt"'],
    ['no base64', '"%"', '"Uint8Array"'],
    ['no pairs', '[1, 2]', '"Map"'],
    ['no annotations', '{"a": {}, "b": [1]}', '{"a": "Set", "b": [7, null], "c": 3}'],
  ] as const)(
    'the handler gets the JSON as it is: %s',
    { tags: 'slow' },
    async ([, payload, types]) => {
      expect(await resultOf(await addBySql('echo', payload, types))).toEqual(JSON.parse(payload));
    },
  );

  test('they share the size limit of their value', async () => {
    const half = 'x'.repeat(600_000);
    await expect(addBySql('echo', `"${half}"`, `{"${half}": "Date"}`)).rejects.toThrow(
      /payload_types: must be at most .* 1048576 bytes/,
    );
    const { id } = await addBySql('by-sql', '1', 'null');
    await callSql(db.sql, 'claim', { queue: 'by-sql', owner: 'w', claim_id: uuidv7() });
    const report = {
      job_id: id,
      fencing_token: 1,
      result: 1,
      result_types: { [half.repeat(9)]: 'Date' },
    };
    await callSql(db.sql, 'complete_batch', { owner: 'w', reports: [report] });
    expect((await call('GET', `/jobs/${id}`)).body).toMatchObject({
      state: 'succeeded',
      result_types: null,
      result_problem: 'result_too_large',
    });
  });
});

describe('errors, and what cannot be stored', () => {
  test(
    'an error keeps its cause: as a value, from a step, and from a child',
    { tags: 'slow' },
    async () => {
      const errors = (await resultOf(await jobs.enqueue(catching))) as Error[];
      expect(errors.map((error) => `${String(error)}, ${String(error.cause)}`)).toEqual(
        Array(3).fill('TypeError: fetch failed, Error: refused'),
      );
      for (const error of errors.slice(0, 2))
        expect(error).toHaveProperty('cause.code', 'ECONNREFUSED');
    },
  );

  test('an error in a payload keeps its members, and loses cycles and instances of classes', async () => {
    const error = new AggregateError([refused()], 'all failed');
    Object.assign(error, { cause: error, response: new Response() });
    const result = (await resultOf(await client.enqueue('echo', error))) as AggregateError;
    expect(Object.keys(result).toSorted()).toEqual(['errors', 'message', 'name']);
    expect(result.errors[0]).toBeInstanceOf(Error);
  });

  test('a payload or a signal is rejected with the path and the type', async () => {
    for (const value of [
      new Blob([]),
      new Response(),
      /a/,
      Promise.resolve(),
      new Float32Array(1),
      new Headers(),
    ]) {
      const message = `payload.value has the type ${value.constructor.name.replace('_', '')}`;
      await expect(jobs.enqueue(echo, { value })).rejects.toThrow(message);
      await expect(jobs.sendSignal(uuidv7(), 'data', { value })).rejects.toThrow(message);
      expectTypeOf<
        keyof Stored<typeof value>
      >().toEqualTypeOf<'This cannot be stored: return its data instead'>();
    }
  });

  test.for([
    ['step', 'dead'],
    ['loop', 'dead'],
    ['handler', 'succeeded'],
  ] as const)('a %s that gives one does not run again', async ([where, state]) => {
    const { id } = await jobs.enqueue(opaque, where);
    await jobs.runDue();
    const { body } = await call('GET', `/jobs/${id}`);
    expect(body).toMatchObject({ state });
    expect(JSON.stringify(body)).toContain('result has the type RegExp');
  });

  test('a schema that creates one still gets its defaults stored', async () => {
    const fields = {
      text: z.string().transform((text) => new RegExp(text)),
      id: z.string().default(uuidv7),
    };
    const request = defineJob({ type: 'search', schema: z.object(fields) }).job({ text: 'a' });
    expect(await checkRequest(request)).toHaveProperty('payload.id');
  });
});

describe('what cannot survive', () => {
  test('changes as in JSON, and its type says so', { tags: 'slow' }, async () => {
    class Order {
      readonly at = AT;
      total(): number {
        return 1;
      }
    }
    const given = {
      buffer: Buffer.from([1]),
      order: new Order(),
      model: { toJSON: () => ({ at: AT }) },
      url: new URL('https://a.test/'),
      list: [undefined, Number.NaN, new Date(Number.NaN)],
    };
    expect(await resultOf(await jobs.enqueue(echo, given))).toStrictEqual({
      buffer: new Uint8Array([1]),
      order: { at: AT },
      model: { at: AT },
      url: 'https://a.test/',
      list: [null, null, null],
    });
    expectTypeOf<Stored<typeof given>>().toEqualTypeOf<{
      buffer: Uint8Array<ArrayBuffer>;
      order: { readonly at: Date; total: undefined };
      model: { at: Date };
      url: string;
      list: (number | Date | null)[];
    }>();
    expectTypeOf<Stored<typeof VALUE>>().toEqualTypeOf<typeof VALUE>();
  });

  test('is rejected with its path', async () => {
    const set = new Set<unknown>();
    const cycle = { items: [set.add(set)] };
    const message = 'payload.items.0.0 contains itself';
    await expect(jobs.enqueue(echo, cycle)).rejects.toThrow(message);
    await expect(client.enqueue('echo', cycle)).rejects.toThrow(message);
    await expect(jobs.enqueue(echo, { n: 10n ** 1000n })).rejects.toThrow('payload.n has more');
  });
});
