/** The npm package as a user installs it. */
import { globSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { readManifest } from '../../../infra/dev/state-folder.ts';
import { ROOT } from '../../../infra/generate/source-files.ts';
import { createApp, type App } from './support/app.ts';

const LONG_MS = 240_000;
const DIST = 'node_modules/leasehold/dist/esm';
const TSC = join(ROOT, 'node_modules/.bin/tsc');
const TSC_OPTIONS = '--strict --module nodenext --target es2022 --noEmit --checkers 1'.split(' ');

interface Manifest {
  readonly peerDependencies: Readonly<Record<string, string>>;
  readonly dependencies: Readonly<Record<string, string>>;
}

let app: App;
let manifest: Manifest;
beforeAll(async () => {
  app = await createApp();
  const file = join(app.folder, 'node_modules/leasehold/package.json');
  manifest = JSON.parse(readFileSync(file, 'utf8')) as Manifest;
}, LONG_MS);
afterAll(() => app.remove());

describe('the npm package', { timeout: LONG_MS }, () => {
  /** Without those that need a package that this app has not installed. */
  const OPTIONAL = /^\.\/(?:ai|aws-.*|lambda|mcp|nats|next|react|tracing|vercel-queues)$/;

  test('each sub-path can be imported in Node, and has types', async () => {
    const names = readdirSync(join(app.folder, DIST))
      .filter((file) => /^[^_].*\.js$/.test(file))
      .map((file) => `./${file.slice(0, -3)}`.replace('/index', ''))
      .filter((name) => !OPTIONAL.test(name))
      .map((name) => name.replace('.', 'leasehold'));
    expect(names).toContain('leasehold');
    const imports = names.map((name, at) => `import * as _${at} from '${name}';`);
    const uses = names.map((_, at) => `console.log(Object.keys(_${at}).length > 0);`);
    app.write({ 'all.ts': [...imports, ...uses].join('\n') });
    expect(await app.run('node', ['all.ts'])).toBe('true\n'.repeat(names.length));
    await app.run(TSC, [...TSC_OPTIONS, '--skipLibCheck', 'all.ts']);
  });

  test('has the version and the licence of each bundled package, and says where to report a vulnerability', () => {
    const read = (path: string) =>
      readFileSync(join(app.folder, 'node_modules/leasehold', path), 'utf8');
    const notices = read('dist/THIRD_PARTY_NOTICES.txt');
    const bundled = [
      '@preact/signals',
      '@preact/signals-core',
      'cronstrue',
      'hono',
      'preact',
      'zod',
    ];
    // The build would also bundle any other dev dependency that the code imports by mistake.
    expect(notices.match(/(?<=^=== )\S+/gm)).toEqual(bundled);
    for (const name of bundled) {
      const { version } = readManifest(join(ROOT, 'node_modules', name));
      const [, notice] = notices.split(`=== ${name} ${version} ===`);
      expect(notice).toContain(
        readFileSync(join(ROOT, 'node_modules', name, 'LICENSE'), 'utf8').trim(),
      );
    }
    expect(read('SECURITY.md')).toContain('Report a vulnerability');
  });

  test('the package describes the same API as the docs', async () => {
    app.write({
      'docs.ts': `
        import { apiDocs } from 'leasehold/api-docs';
        import { leasehold } from 'leasehold/node';
        import { writeFileSync } from 'node:fs';
        const jobs = leasehold({ jobs: [], use: [apiDocs], path: '/' });
        const response = await jobs.fetch(new Request('http://localhost/openapi.json'));
        writeFileSync('openapi.json', await response.text());`,
    });
    await app.run('node', ['docs.ts'], { DATABASE_URL: 'postgres://unused' });
    const read = (folder: string): unknown => ({
      ...JSON.parse(readFileSync(join(folder, 'openapi.json'), 'utf8')),
      servers: 'differ',
    });
    expect(read(app.folder)).toEqual(read(join(app.folder, 'node_modules/leasehold/docs')));
  });

  test.for([
    ['typescript.md', '[leasehold/node](leasehold.node.md)'],
    ['openapi.md', '"operationId":"enqueueJob"'],
  ] as const)('has the generated reference where %s says', ([page, content]) => {
    const read = (path = '') => readFileSync(join(app.folder, path), 'utf8');
    const text = read(`node_modules/leasehold/docs/reference/${page}`);
    expect(read(/`(node_modules.+?)`/.exec(text)?.[1])).toContain(content);
  });

  test('the types need no optional package, so an app can check them too', async () => {
    app.write({
      'server.ts': "import { leasehold } from 'leasehold/node';\nleasehold({ jobs: [] });",
    });
    expect(await app.run(TSC, [...TSC_OPTIONS, 'server.ts'])).toBe('');
  });

  test('no declaration needs zod, Hono, or a member that the build has left out', async () => {
    const entries = globSync(`${DIST}/*.d.ts`, { cwd: app.folder });
    const checking = app.start(TSC, [...TSC_OPTIONS, ...entries]);
    await checking.exit;
    // This app has neither the optional peers, nor the types of Lambda's Node and of Workers.
    const ofHosts = ['node:stream', 'cloudflare:workers', 'Fetcher', 'RateLimit'];
    const optional = [...Object.keys(manifest.peerDependencies), ...ofHosts];
    const errors = checking.output().match(/^.*error TS.*/gm) ?? [];
    expect(
      errors.filter((line) => !optional.includes(/Cannot find \w+ '(.+?)'/.exec(line)?.[1] ?? '')),
    ).toEqual([]);
  });

  test.for(['mts', 'cts'])(
    'an app in a .%s file can import only the public types',
    async (ending) => {
      app.write({
        [`names.${ending}`]: `export type { ErrorCode, JobState, Priority, QueueOptions } from 'leasehold';
// @ts-expect-error
export type * from 'leasehold/types/shared/jobs/states';
// @ts-expect-error
export type * from 'leasehold/dist/types/shared/jobs/states.js';`,
      });
      expect(await app.run(TSC, [...TSC_OPTIONS, '--skipLibCheck', `names.${ending}`])).toBe('');
    },
  );

  test('the manifest names each package that the code imports, and no other', () => {
    const imported = readdirSync(join(app.folder, DIST)).flatMap((file) => {
      const text = readFileSync(join(app.folder, DIST, file), 'utf8');
      const found = text.matchAll(
        /(?:^(?:import .*|\}) from |\bimport\()"((?:@[\w-]+\/)?[\w-]+)["/]/gm,
      );
      return [...found].map(([, name]) => name);
    });
    const named = Object.keys({ ...manifest.dependencies, ...manifest.peerDependencies });
    expect(new Set(imported)).toEqual(new Set(named));
  });

  test('an app that needs no cloud, broker or agent does not install packages for them', () => {
    const names = Object.keys(manifest.dependencies);
    expect(names).toContain('pg');
    expect(names.filter((name) => /aws|nats|modelcontext|opentelemetry|next/.test(name))).toEqual(
      [],
    );
  });
});
