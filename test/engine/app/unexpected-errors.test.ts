/** What the log says about an error that nobody expected, with default options, on each host. */
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { leasehold as onLambda } from '../../../functions/package/lambda.ts';
import { leasehold as onNode } from '../../../functions/package/node.ts';
import { bufferedResponse, functionUrlEvent } from '../../hosts/support/lambda/http-events.ts';

interface Options {
  readonly jobs: [];
  readonly access?: () => never;
  readonly database?: never;
}
interface Cloudflare {
  leasehold(options: Options): {
    worker(): { fetch(request: Request, env: object, context: object): Promise<Response> };
  };
}

// The types of Workers contradict those of Node, so the compiler must not follow this import.
const cloudflare: string = '../../../functions/platforms/cloudflare/leasehold.ts';
const env = vi.hoisted(() => ({ DATABASE_URL: 'postgres://app:secret@ep-x.eu.aws.neon.tech/app' }));
vi.mock('cloudflare:workers', () => ({
  DurableObject: Object,
  env,
  exports: {
    default: () => undefined,
    LeaseholdTimer: { getByName: () => ({ check: async () => undefined }) },
  },
  waitUntil: () => undefined,
}));

const PATH = '/leasehold/v1/queues';
const request = (): Request => new Request(`https://app.test${PATH}`);
const HOSTS = {
  Node: (options: Options) => onNode(options).fetch(request()),
  Cloudflare: async (options: Options, context = {}) =>
    ((await import(cloudflare)) as Cloudflare)
      .leasehold(options)
      .worker()
      .fetch(request(), {}, context),
  Lambda: async (options: Options) =>
    bufferedResponse(
      await onLambda(options).api(functionUrlEvent({ method: 'GET', path: PATH }), {
        getRemainingTimeInMillis: () => 30_000,
      }),
    ),
};

let lines: Record<string, unknown>[];
beforeEach(() => {
  vi.stubEnv('DATABASE_URL', env.DATABASE_URL);
  vi.stubEnv('LEASEHOLD_WORKER_FUNCTION', 'work');
  lines = [];
  const keep = (line: unknown) =>
    lines.push(JSON.parse(String(line)) as Record<string, unknown>) > 0;
  vi.spyOn(console, 'error').mockImplementation(keep);
  vi.spyOn(console, 'warn').mockImplementation(keep);
  vi.spyOn(process.stdout, 'write').mockImplementation(keep);
});
afterEach(() => vi.unstubAllEnvs());

async function findLine(response: Response): Promise<Record<string, unknown> | undefined> {
  expect(response.status).toBe(500);
  const { request_id: id } = (await response.json()) as { request_id: string };
  return lines.find((line) => line['request_id'] === id);
}

function brokenCode(): never {
  throw new TypeError('Map.groupBy is not a function');
}
const BROKEN = {
  code: 'internal_error',
  error: 'TypeError: Map.groupBy is not a function',
  stack: expect.stringMatching(/^at .*brokenCode.*unexpected-errors\.test\.ts/) as unknown,
};

/** Only Vite can mock `cloudflare:workers`, and `npm test` runs without Vite's loader. */
const NEEDS_VITE = { tags: 'slow' };

for (const [host, call] of Object.entries(HOSTS))
  describe(
    `on ${host}, the request_id of a 500 leads to`,
    host === 'Cloudflare' ? NEEDS_VITE : {},
    () => {
      test('the message and the stack of an error in the request', async () => {
        expect(await findLine(await call({ jobs: [], access: brokenCode }))).toMatchObject(BROKEN);
      });

      test('the message and the stack of an error before the first request', async () => {
        const options = Object.defineProperty<Options>({ jobs: [] }, 'database', {
          get: brokenCode,
        });
        expect(await findLine(await call(options))).toMatchObject(BROKEN);
      });

      test('the kind of a thrown value that is no error, without its content', async () => {
        const access = (): never => {
          throw 'hunter2' as unknown as Error;
        };
        expect(await findLine(await call({ jobs: [], access }))).toMatchObject({
          error: 'A value of type string was thrown.',
        });
      });
    },
  );

test('the request_id of a 500 leads to the invalid setting', async () => {
  vi.stubEnv('LEASEHOLD_AUTH_SECRET', 'hunter2');
  const line = await findLine(await HOSTS.Node({ jobs: [] }));
  expect(line).toMatchObject({ code: 'config_invalid' });
  expect(line?.['error']).toContain('LEASEHOLD_AUTH_SECRET');
  expect(JSON.stringify(lines)).not.toContain('hunter2');
});

test(
  'a worker that fails before its first job logs the message and the stack',
  NEEDS_VITE,
  async () => {
    const database = (() => ({ query: brokenCode })) as never;
    await HOSTS.Cloudflare(
      { jobs: [], database },
      { props: { leasehold: { task: { task: 'work', queue: 'q' }, deadline: Infinity } } },
    );
    expect(lines[0]).toMatchObject({ event: 'background_task_failed', ...BROKEN });
  },
);

test.each([
  [
    `Unexpected token 'h', "{"pin":hunter2}" is not valid JSON`,
    'Unexpected token [redacted] is not valid JSON',
  ],
  [
    'invalid input syntax for type uuid: "hunter2"',
    'invalid input syntax for type uuid: [redacted]',
  ],
  ['bad row {"a":1,\n    at hunter2', 'bad row [redacted]'],
  ["can't reach postgres://app:hunter2@db/app now", "can't reach [redacted] now"],
  ['no user hunter2@example.com', 'no user [redacted]'],
  [
    'rejected Bearer hunter2 with password=hunter2',
    'rejected Bearer [redacted] with password=[redacted]',
  ],
  ['unknown sk_live_hunter2hunter2hunter2', 'unknown [redacted]'],
  [
    "Cannot read properties of null (reading 'role')",
    "Cannot read properties of null (reading 'role')",
  ],
])('the log has no secret and no payload of the message %j', async (message, logged) => {
  const access = (): never => {
    throw new Error(message, { cause: new RangeError(message) });
  };
  expect(await findLine(await HOSTS.Node({ jobs: [], access }))).toMatchObject({
    error: `Error: ${logged}`,
    cause: `RangeError: ${logged}`,
  });
  expect(JSON.stringify(lines)).not.toContain('hunter2');
});
