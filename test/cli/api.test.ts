/** `leasehold api <call>`, which derives from the operations of the API. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { uuidv7 } from 'uuidv7';
import { expect, onTestFinished, test } from 'vitest';

import { GENERATED } from '../../infra/generate/openapi/documents.ts';
import { useApp } from '../support/app.ts';
import { withCli } from '../support/with-cli.ts';

const cli = await withCli(await useApp());
const { api } = cli.client;

const run = (line: string, ...more: string[]) => cli.run(['api', ...line.split(' '), ...more]);

interface Described {
  readonly operationId: string;
  readonly parameters?: readonly { readonly name?: string; readonly in?: string }[];
  readonly requestBody?: {
    readonly content: { 'application/json': { schema: { properties?: object; $ref?: string } } };
  };
}

/** The calls with their fields, from the OpenAPI document: the command line does not read it. */
function documentedCalls() {
  const { paths, components } = GENERATED as unknown as {
    paths: Record<string, Record<string, Described>>;
    components: { schemas: Record<string, { properties?: object }> };
  };
  return Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, { operationId, parameters = [], requestBody }]) => {
      const schema = requestBody?.content['application/json'].schema;
      const body = components.schemas[schema?.$ref?.split('/').at(-1) ?? ''] ?? schema;
      const query = parameters.filter((one) => one.in === 'query').map(({ name = '' }) => name);
      return {
        name: operationId.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`),
        route: `${method.toUpperCase()} ${path}`,
        fields: [...query, ...Object.keys(body?.properties ?? {})],
      };
    }),
  );
}

test('every call of the API is listed, has help, and can be sent with each of its fields', async () => {
  const received: { route: string; fields: string[] }[] = [];
  const server = createServer((request, response) => {
    void text(request).then((body) => {
      const { pathname, searchParams } = new URL(request.url ?? '', 'http://host');
      const fields = [...searchParams.keys(), ...Object.keys(JSON.parse(body || '{}') as object)];
      received.push({ route: `${request.method} ${pathname}`, fields });
      response.end('{}');
    });
  }).listen(0, '127.0.0.1');
  onTestFinished(() => server.close().closeAllConnections());
  await once(server, 'listening');
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;

  const calls = documentedCalls();
  expect(calls.length).toBeGreaterThan(60);
  const listed = await cli.json<{ calls: { name: string }[] }>(['api']);
  expect(listed.calls.map(({ name }) => name).sort()).toEqual(calls.map(({ name }) => name).sort());
  const id = uuidv7();
  for (const { name, route, fields } of calls) {
    const { out: help } = await run(name, '--help');
    const options = fields.flatMap((field) => {
      const flag = `--${field.replaceAll('_', '-')}`;
      const [, kind] = new RegExp(`^  ${flag} <(\\w+)>`, 'm').exec(help) ?? [];
      return kind === undefined ? [flag] : [flag, kind === 'time' ? '2h' : '1'];
    });
    const parts = route.match(/\{\w+\}/g)?.map(() => id) ?? [];
    const { code, err } = await run(name, ...parts, ...options, '--url', url);
    expect({ name, code, err, ...received.pop() }).toEqual({
      name,
      code: 0,
      err: '',
      route: route.replaceAll(/\{\w+\}/g, id),
      fields,
    });
  }
});

test('without a call, it lists the calls by subject', async () => {
  const { code, out } = await cli.run(['api']);
  expect(code).toBe(0);
  expect(out).toMatch(/\nQueues:\n(.*\n)* {2}put-queue <queue> +Create or change a queue\n/);
});

test('the help of a call says what each field takes, and which scope is needed', async () => {
  const { out } = await run('put-schedule --help');
  expect(out).toMatch(/--cron <text> +required; must have five fields/);
  expect(out).toMatch(/--missed <text> +one of skip, latest, all; default: "latest"/);
  expect(out).toMatch(/--max-attempts <number> +1 to 100; or null\n/);
  expect(out).toContain('The token needs the scope operate.');
});

test('options become numbers, lists, JSON and null', async () => {
  const job = 'enqueue-job --type 007 --payload {"a":[1]} --max-attempts 7 --tags 2 --tags a';
  const { id } = await cli.json<{ id: string }>(['api', ...job.split(' ')]);
  expect(await api.getJob({ id })).toMatchObject({
    type: '007',
    payload: { a: [1] },
    max_attempts: 7,
    tags: ['2', 'a'],
  });
  await api.putQueue({ queue: 'limited', concurrency: 5 });
  await run('put-queue limited --concurrency null');
  expect(await api.getQueue({ queue: 'limited' })).toMatchObject({ concurrency: null });
});

test('--body takes all fields, and an option wins over it', async () => {
  const stdin = '{"max_attempts":8,"weight":2}';
  await cli.run(['api', 'put-queue', 'piped', '--body', '-', '--weight', '3'], { stdin });
  expect(await api.getQueue({ queue: 'piped' })).toMatchObject({ max_attempts: 8, weight: 3 });
});

test('a boolean is true with its option, and false with --no-', async () => {
  const dry = 'retry-jobs --filter {"type":"t"} --dry-run';
  expect((await run(dry)).out).toMatch(/^preview/m);
  expect((await run(dry, '--no-dry-run')).err).toContain('expected_count');
});

test('a job can have a short id, and a query can have a short time', async () => {
  const { id } = await cli.client.enqueue('short', 1);
  await run(`reschedule-job --job ${id.slice(-8)} --priority urgent`);
  expect(await api.getJob({ id })).toMatchObject({ priority: 'urgent' });
  const now = () => Date.parse('2030-03-01T12:00Z');
  await cli.run(['api', 'list-changes', '--since', '2h'], { now });
  expect(cli.requests.at(-1)).toBe('GET /v1/changes?since=2030-03-01T10%3A00%3A00.000Z');
  expect((await run(`reschedule-job --job ${id} --run-at 2h`)).err).toContain(
    'run_at: must be an RFC 3339',
  );
});

test.each([
  ['putQueue q', 'Did you mean put-queue?'],
  ['put-queue q --max_attempts 3', 'Did you mean --max-attempts?'],
  ['put-queue q --body {"max_atempts":3}', 'Did you mean "max_attempts"?'],
  ['put-queue q --body [1]', '--body must be a JSON object.'],
  ['put-queue q --weight heavy', 'It must be a number.'],
  ['signal-job --job 456789ab --name n --payload yes', 'A string needs double quotes'],
  ['put-queue', "missing required argument 'queue'"],
  ['delete-queue ..', 'The queue must be 1 to 128 characters'],
  ['signal-job --name paid', 'This call requires --job <job>.'],
])('"%s" is wrong usage, and no request is sent', async (line, message) => {
  const before = cli.requests.length;
  const { code, out, err } = await run(line);
  expect([code, out, cli.requests.length]).toEqual([2, '', before]);
  expect(err).toContain(message);
});

test('the exit code tells a rejected call from a thing that does not exist', async () => {
  const rejected = await run('put-queue q --max-attempts 0');
  expect(rejected).toMatchObject({ code: 1, out: '' });
  expect(rejected.err).toContain('max_attempts: must be an integer from 1 to 100');
  expect(await run('get-queue nowhere')).toMatchObject({ code: 3, out: '' });
  expect(await cli.run(['api', 'follow-event-log'], { scope: 'work' })).toMatchObject({ code: 1 });
});

test('a response is shown field by field, and with --json as it is', async () => {
  await api.putQueue({ queue: 'shown', max_attempts: 8 });
  const { out } = await run('pause-queue shown --reason outage');
  // The order of the schema, not that of Postgres.
  expect(out).toMatch(/^name +shown\nlease_seconds /);
  expect(out).toMatch(/^max_attempts +8$/m);
  expect(out).toMatch(/^paused\.reason +outage$/m);
  expect(await cli.json(['api', 'get-queue', 'shown'])).toEqual(
    await api.getQueue({ queue: 'shown' }),
  );
  expect((await run('delete-queue shown')).out).toBe('Done.\n');
});

test('a list is a table if it fits, and otherwise has a paragraph for each item', async () => {
  for (const orderingKey of ['a', 'a', 'b', 'b']) {
    await cli.client.enqueue('keyed', 1, { orderingKey });
  }
  const args = ['api', 'list-blocked-keys', 'keyed'];
  expect((await cli.run(args)).out).toMatch(/^keys:\nordering_key +waiting .*\na +1 .*\nb +1 /);
  expect((await cli.run(args, { columns: 40 })).out).toMatch(
    /^keys:\nordering_key +a\nwaiting +1\n(.+\n)+\nordering_key +b\n/,
  );
});

test('a response in plain text is printed as it is', async () => {
  expect((await run('read-metrics')).out).toMatch(/^# HELP .*\n# TYPE /m);
});
