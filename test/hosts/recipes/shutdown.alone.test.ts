/** A deploy of each recipe for a server, on its current version and on old ones. */
import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setTimeout } from 'node:timers/promises';
import { expect, test, vi } from 'vitest';
import { planInit, type Plan } from '../../../infra/cli/init/plan.ts';
import { createTestDatabase } from '../../support/database.ts';
import { readRecipe } from './support/recipe.ts';
import { TEMPLATES, TYPESCRIPT, type Template } from './support/templates.ts';
import { createTrial, POLLING } from './support/trial.ts';

type Case = readonly [stack: string, version: string, changes?: Partial<Template>];

const REACT_18 = ['react@18.3.1', 'react-dom@18.3.1'];
const REACT_19 = ['react@19.3.1', 'react-dom@19.3.1'];
const CURRENT = [
  'Node',
  'Express',
  'Fastify',
  'Bun',
  'Deno',
  'SvelteKit',
  'Nuxt',
  'Astro',
  'NestJS',
  'TanStack Start',
  'React Router',
  'SolidStart',
  'Nitro',
  'AdonisJS',
];

/** With a middleware, Next.js also compiles `instrumentation.ts` for the edge runtime. */
const NEXT_FILES = {
  ...readRecipe('start-nextjs.md', 'Self-hosting').files,
  'tsconfig.json': '{ "compilerOptions": { "strict": true, "target": "es2022" } }',
  'middleware.ts': 'export function middleware() {}',
};
const onNext = (version: string): Case => [
  'Next.js',
  version,
  {
    packages: [`next@${version}`, ...REACT_18, ...TYPESCRIPT, '@types/react@18'],
    files: NEXT_FILES,
  },
];

const CASES: readonly Case[] = [
  ...CURRENT.map((stack): Case => [stack, 'current']),
  ['Next.js', 'current', { files: NEXT_FILES }],
  ...['15.1.0', '15.2.0'].map(onNext),
  [
    'Express',
    '4.16, in a server of the app',
    {
      packages: ['express@4.16.0'],
      files: { 'app.js': 'const app = express();\napp.listen(process.env.PORT);' },
      byHand: (lines) =>
        `import express from 'express';\nconst app = express();\n${lines}\napp.listen(process.env.PORT);`,
    },
  ],
  ['Fastify', '4.0', { packages: ['fastify@4.0.0'] }],
  ['Bun', '1.2.6', { packages: ['bun@1.2.6'] }],
  [
    'SvelteKit',
    '2.10.1',
    {
      packages: [
        'vite@5',
        'svelte@5.10.0',
        '@sveltejs/kit@2.10.1',
        '@sveltejs/vite-plugin-svelte@4',
        '@sveltejs/adapter-node@5.2.9',
      ],
      files: {
        ...TEMPLATES['SvelteKit']?.files,
        'vite.config.js':
          "import { sveltekit } from '@sveltejs/kit/vite';\nexport default { plugins: [sveltekit()] };",
        'svelte.config.js':
          "import adapter from '@sveltejs/adapter-node';\nexport default { kit: { adapter: adapter() } };",
      },
    },
  ],
  ['Deno', '2.2', { packages: ['deno@2.2'] }],
  [
    'NestJS',
    '10',
    {
      packages: [
        ...['cli', 'common', 'core', 'platform-express'].map((name) => `@nestjs/${name}@10`),
        ...TYPESCRIPT,
      ],
    },
  ],
  [
    'Astro',
    '4',
    {
      packages: ['astro@4.16', '@astrojs/node@8'],
      files: {
        'astro.config.mjs':
          "import node from '@astrojs/node';\nexport default { output: 'hybrid', adapter: node({ mode: 'standalone' }) };",
      },
    },
  ],
  ['Astro', '5.0', { packages: ['astro@5.0.0', '@astrojs/node@9.0.0'] }],
  [
    'TanStack Start',
    '1.132',
    {
      packages: [
        ...REACT_19,
        'vite@7',
        '@tanstack/react-router@1.132.0',
        '@tanstack/react-start@1.132.0',
        '@vitejs/plugin-react@5',
        'srvx@1.0.11',
      ],
    },
  ],
  [
    'React Router',
    '7.5.2',
    {
      packages: [
        ...REACT_19,
        'vite@6',
        'react-router@7.5.2',
        ...['dev', 'node', 'serve'].map((name) => `@react-router/${name}@7.5.2`),
        'isbot@5.2.5',
      ],
    },
  ],
];

test.for(CASES)(
  '%s %s: at SIGTERM, the running step is saved before the server ends',
  { timeout: 600_000 },
  async ([stack, , changes], context) => {
    const db = await createTestDatabase({ clock: 'running' });
    context.onTestFinished(() => db.drop());
    const mailer = createServer().listen(0, '127.0.0.1');
    context.onTestFinished(() => mailer.close().closeAllConnections());
    await once(mailer, 'listening');
    const mails: ServerResponse[] = [];
    mailer.on('request', (_, response) => mails.push(response));
    const send = `fetch('http://127.0.0.1:${(mailer.address() as AddressInfo).port}', { method: 'POST' }).then((sent) => sent.text())`;

    const template = { ...(TEMPLATES[stack] as Template), ...changes };
    const trial = await createTrial(template, context);
    const plan = planInit(trial.app.folder, template.host) as Plan;
    for (const { action, path, text } of plan.changes) {
      const whole = (action === 'by hand' && template.byHand?.(text)) || text;
      trial.app.write({ [path]: whole.replace(/console\.log\(`Welcome.*`\)/, send) });
    }
    const [, build = 'true', serve = plan.command.replace(/.* -- |--hot /g, '')] =
      stack === 'Next.js'
        ? ['', 'next build', 'next start']
        : readRecipe('start-frameworks.md', stack).commands;
    // Vitest sets PROD and DEV, which Astro would put into `import.meta.env`.
    // As in a container, only the server's first process gets the signal. The wrapper of Deno in .bin would not pass it on.
    const start = (line: string) =>
      trial.start(
        `echo $$; unset PROD DEV; PATH="$PWD/node_modules/deno:$PWD/node_modules/.bin:$PATH"; exec ${line.replace('npx ', '')}`,
        { DATABASE_URL: db.pgUrl, NODE_ENV: 'production' },
      );
    expect(await start(build).exit).toBe(0);

    await db.pool.query(`select leasehold.enqueue(leasehold.new_job_id(), $1, $1, $2)`, [
      'email.welcome',
      { to: 'early@example.com' },
    ]);
    const server = start(serve);
    context.onTestFinished(() => server.signal('SIGKILL'));
    const waiting = { ...POLLING, timeout: 30_000 };
    await vi.waitFor(() => expect(mails).toHaveLength(1), waiting);
    await vi.waitFor(() => trial.signUp('ada@example.com', plan.route), waiting);
    await vi.waitFor(() => expect(mails).toHaveLength(2), waiting);

    process.kill(Number.parseInt(server.output()), 'SIGTERM');
    const getStateAfter = (ms: number) =>
      Promise.race([server.exit.then(() => 'ended'), setTimeout(ms, 'running', { ref: false })]);
    // No signal tells that a process is not about to exit, so this gives it time to do so.
    expect(await getStateAfter(1500)).toBe('running');
    for (const mail of mails) mail.end();
    expect(await getStateAfter(waiting.timeout)).toBe('ended');
    const { rows } = await db.pool.query(
      `select from leasehold.steps where name = 'welcome' and position is not null`,
    );
    expect(rows).toHaveLength(2);
  },
);
