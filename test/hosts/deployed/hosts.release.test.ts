/** All checks of `npm run accept` hold on the emulators. */
import { test } from 'vitest';

import { cloudflare } from '../support/cloudflare/host.ts';
import { lambdaHost } from '../support/lambda/host.ts';
import { vercelHost } from '../support/vercel/host.ts';
import { accept, createSettings } from './support.ts';

const EMULATORS = { cloudflare, lambda: lambdaHost(), vercel: vercelHost('queues') };

test.concurrent.for(['cloudflare', 'lambda', 'vercel'] as const)(
  'on %s',
  { timeout: 600_000 },
  async (name, { expect, onTestFinished }) => {
    const installation = await EMULATORS[name].install();
    onTestFinished(() => installation.remove());
    const { db, settings } = await createSettings(name);
    onTestFinished(() => db.drop());
    const host = await installation.start(settings);
    onTestFinished(() => host.stop());
    // The emulator for Scheduler does not fire by itself.
    const fireIfDue = async (): Promise<void> => {
      if (name === 'lambda' && Math.min(...(await host.wakeUps())) <= Date.now())
        await host.fireTimer();
    };
    const timer = setInterval(() => void fireIfDue(), 1000);
    onTestFinished(() => clearInterval(timer));
    const { code, output } = await accept([host.url]);
    process.stdout.write(code === 0 ? output : `${output}\n${host.output()}\n`);
    expect(output).toContain(name === 'cloudflare' ? '8 hold, 0 fail' : '9 hold, 0 fail');
    expect(code).toBe(0);
  },
);
