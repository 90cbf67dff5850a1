import { expect, onTestFinished } from 'vitest';
import { freePort } from '../../../../infra/dev/processes.ts';
import { WITHOUT_DEV_WAKE_UPS, type App } from '../../package/support/app.ts';
import { createTestDatabase, type OwnDatabase } from '../../../support/database.ts';
import { addDelayed, expectOutput, signUp, type Served } from './recipe.ts';

/** Runs a command of a page on a new database and a free port. Returns when the dashboard responds. */
export async function startDevServer(
  app: App,
  command = '',
): Promise<{ served: Served; db: OwnDatabase; stop(): Promise<unknown> }> {
  const db = await createTestDatabase({ clock: 'running' });
  const port = String(await freePort());
  const flags = / vite /.test(command)
    ? ` --port ${port} --host 127.0.0.1`
    : / wrangler /.test(command)
      ? ` --port ${port} --inspector-port=0`
      : '';
  const [program = '', ...args] = `${command}${flags}`.split(' ');
  const server = app.start(program, args, {
    DATABASE_URL: db.pgUrl,
    PORT: port,
    ...WITHOUT_DEV_WAKE_UPS,
    DENO_NO_UPDATE_CHECK: '1',
  });
  const stop = (): Promise<unknown> => {
    server.signal('SIGTERM');
    return server.exit;
  };
  onTestFinished(async ({ task }) => {
    if (task.result?.state === 'fail') process.stderr.write(server.output().slice(-3000));
    await stop();
    await db.drop();
  }, 60_000);
  await server.until('· starting');
  const url = `http://127.0.0.1:${port}`;
  const getStatus = async (): Promise<number> => (await fetch(`${url}/leasehold/v1/health`)).status;
  await expect.poll(getStatus, { timeout: 120_000, interval: 250 }).toBeLessThan(600);
  const token = /sign-in\?token=(\S+)/.exec(server.output())?.[1] ?? '';
  return { db, stop, served: { url, token, output: server.output } };
}

/** Edits the job three times. After each edit, new and delayed jobs must run the newest code. */
export async function expectHotReload(app: App, served: Served, source: string): Promise<void> {
  for (const word of ['Hello', 'Hi', 'Hey']) {
    app.write({
      'src/jobs.js': `${source.replace('Welcome,', `${word},`)}console.log('loaded ${word}');`,
    });
    const reload = async (): Promise<string> => {
      await (await fetch(`${served.url}/leasehold/v1/health`)).text();
      return served.output();
    };
    await expect.poll(reload, { timeout: 60_000, interval: 250 }).toContain(`loaded ${word}`);
    await signUp(served, `${word}@example.com`);
    await addDelayed(served, `late-${word}@example.com`);
    await expectOutput(served, `, late-${word}@example.com!`);
    expect(served.output()).toContain(`${word}, ${word}@example.com!`);
    expect(served.output()).toContain(`${word}, late-${word}@example.com!`);
  }
  // An old worker would get some of these.
  await Promise.all(
    Array.from({ length: 40 }, (_, at) => addDelayed(served, `many-${at}@example.com`)),
  );
  for (let at = 0; at < 40; at += 1) await expectOutput(served, `, many-${at}@example.com!`);
  expect(served.output().match(/Hey, many-/g)).toHaveLength(40);
}
