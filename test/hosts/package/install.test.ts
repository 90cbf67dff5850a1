/** The npm package as a user installs it. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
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

  test('has the licence of each bundled package, and says where to report a vulnerability', () => {
    const read = (path: string) =>
      readFileSync(join(app.folder, 'node_modules/leasehold', path), 'utf8');
    for (const name of ['preact', '@preact/signals', '@preact/signals-core', 'cronstrue']) {
      const [, notice] = read('dist/THIRD_PARTY_NOTICES.txt').split(`=== ${name} `);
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
    ['openapi.md', '"operationId": "enqueueJob"'],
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
    expect(names).toContain('hono');
    expect(names.filter((name) => /aws|nats|modelcontext|opentelemetry|next/.test(name))).toEqual(
      [],
    );
  });
});
