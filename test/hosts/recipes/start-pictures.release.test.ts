/** The pictures of docs/start.md, taken on a Worker. first-job.alone.test.ts follows the rest of that page, on every stack. */
import { expect, test } from 'vitest';
import { withBrowser } from '../../dashboard/browser/support/chromium.ts';
import { expectPicture, openBrowser, openDevLink } from './support/pictures.ts';
import { TEMPLATES, type Template } from './support/templates.ts';
import { createTrial, expectPrinted, POLLING, signIn } from './support/trial.ts';

const LONG = { timeout: 900_000 };

withBrowser('the start page', () => {
  test('the dashboard shows what its pictures show', LONG, async (context) => {
    const template = TEMPLATES['Cloudflare Workers'] as Template;
    const trial = await createTrial({ ...template, manifest: { name: 'my-app' } }, context);
    await trial.app.run('npx', ['leasehold', 'init', '--yes']);
    const start = () => trial.start(`exec npx leasehold dev -- wrangler dev ${template.flags}`);
    const page = await openBrowser();

    const first = start();
    const headers = await signIn(first);
    await trial.signUp('ada@example.com');
    await expectPrinted(first, 'Tips for');
    await openDevLink(page, first);
    await expectPicture(page, 'start-jobs.png', { shows: /Succeeded\s+email\.welcome/ });

    await trial.signUp('ada@example.com');
    const readJobs = async () =>
      (await fetch(`${trial.url}/leasehold/v1/jobs`, { headers })).text();
    await expect.poll(readJobs, POLLING).toContain('"state":"waiting"');
    first.signal('SIGINT');
    await first.exit;
    const second = start();
    await signIn(second);
    await openDevLink(page, second);
    await expectPicture(page, 'start-timeline.png', {
      job: 'email.welcome',
      shows: /Succeeded.*Timeline.*welcome.*pause.*tips/s,
    });
  });
});
