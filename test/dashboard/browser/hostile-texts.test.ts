import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { createAgent } from './support/agent.ts';
import { createServiceHarness } from './support/dashboard-harness.ts';
import type { DashboardHarness, Person } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';
import { appendEvent, failDelivery } from './support/outbox.ts';

/** Markup that would run a script if the page inserted it as HTML. */
const MARKUP = `<img src=x onerror="window.ran=1"><script>window.ran=1</script>`;
const hostile = (place: string): string => `${place} ${MARKUP} '"&{{1}}\${1}`;

const QUEUE = `q<svg onload=window.ran=1>`;

/** What a page contains if one of the scripts ran. */
type Marked = typeof globalThis & { readonly ran?: number };

withBrowser('texts of others on the dashboard', () => {
  let dashboard: DashboardHarness;
  let person: Person;
  let jobs: Awaited<ReturnType<typeof fill>>;
  beforeAll(async () => {
    dashboard = await createServiceHarness();
    jobs = await fill(dashboard);
    person = await dashboard.person({ subject: hostile('person') });
  });
  afterAll(() => dashboard.close());

  const queue = encodeURIComponent(QUEUE);
  const PAGES: readonly (readonly [string, () => string, string])[] = [
    ['overview', () => '/dashboard', QUEUE],
    ['jobs', () => '/dashboard/jobs', 'type <img'],
    ['a job that waits', () => `/dashboard/jobs/${jobs.waiting}`, 'tag <img'],
    ['a job that runs', () => `/dashboard/jobs/${jobs.running}`, 'progress <img'],
    ['a step', () => `/dashboard/jobs/${jobs.running}`, 'step <img'],
    ['choices', () => `/dashboard/jobs/${jobs.asking}`, 'choice <img'],
    ['a dead job', () => `/dashboard/jobs/${jobs.dead}`, 'message <img'],
    ['dead jobs', () => '/dashboard/jobs?state=dead', 'owner <img'],
    ['errors', () => '/dashboard/errors', 'code <img'],
    ['a copy', () => `/dashboard/new-job?from=${jobs.dead}`, 'A copy of type <img'],
    ['a payload', () => `/dashboard/jobs/${jobs.waiting}`, 'payload <img'],
    ['changes', () => '/dashboard/history', 'reason <img'],
    ['needs a person', () => '/dashboard/needs-a-person', 'question <img'],
    ['a queue', () => `/dashboard/queues/${queue}`, QUEUE],
    ['schedules', () => '/dashboard/schedules', 'schedule <img'],
    ['activity', () => '/dashboard/history?view=events', 'progress <img'],
    ['activity of a queue', () => `/dashboard/history?view=events&queue=${queue}`, 'type <img'],
    ['the outbox', () => '/dashboard/outbox', 'event error <img'],
    ['the past', () => `/dashboard/history?view=jobs&at=${new Date().toISOString()}`, 'type <img'],
  ];

  test.each(PAGES)('%s: shown as text', async (_name, path, sign) => {
    await person.page.goto(path());
    await person.page.getByText(sign).first().waitFor();
    expect(await person.page.evaluate(() => (globalThis as Marked).ran)).toBeUndefined();
    expect(await person.page.locator('img, svg[onload]').count()).toBe(0);
    expect(person.complaints).toEqual([]);
  });

  test('markup in a search or an address is also shown as text', async () => {
    const search = encodeURIComponent(MARKUP);
    for (const path of [
      `/dashboard/jobs?tag=${search}&queue=${search}`,
      `/dashboard/jobs/${search}`,
    ]) {
      await person.page.goto(path);
      await person.page.getByRole('heading').first().waitFor();
      expect(await person.page.evaluate(() => (globalThis as Marked).ran)).toBeUndefined();
      expect(await person.page.locator('img').count()).toBe(0);
    }
  });

  describe('even if a text is inserted as HTML', () => {
    test('the browser blocks it, runs no script and sends nothing to other sites', async () => {
      const mallory = await dashboard.person();
      const { page } = mallory;
      const done = await page.evaluate(async (markup) => {
        const outcome: string[] = [];
        const breaches: string[] = [];
        document.addEventListener('securitypolicyviolation', (event) =>
          breaches.push(event.effectiveDirective),
        );
        try {
          document.body.innerHTML = markup;
        } catch (error) {
          outcome.push((error as Error).name);
        }
        const script = document.createElement('script');
        try {
          script.textContent = 'window.ran=1';
        } catch (error) {
          outcome.push((error as Error).name);
        }
        document.body.append(script);
        const image = document.createElement('img');
        try {
          image.setAttribute('onerror', 'window.ran=1');
        } catch (error) {
          outcome.push((error as Error).name);
        }
        image.src = 'https://evil.example/x.png';
        document.body.append(image);
        await fetch('https://evil.example/').catch((error: unknown) =>
          outcome.push((error as Error).name),
        );
        // Violations are reported in order, so the last one belongs to this form.
        await new Promise<void>((resolve) => {
          document.addEventListener('securitypolicyviolation', (event) => {
            if (event.effectiveDirective === 'form-action') resolve();
          });
          const form = document.createElement('form');
          form.action = 'https://evil.example/';
          document.body.append(form);
          form.submit();
        });
        return { outcome, breaches: [...new Set(breaches)], ran: (window as Marked).ran ?? null };
      }, MARKUP);
      expect(done).toEqual({
        outcome: ['TypeError', 'TypeError', 'TypeError', 'TypeError'],
        breaches: expect.arrayContaining([
          'require-trusted-types-for',
          'img-src',
          'connect-src',
          'form-action',
        ]) as unknown,
        ran: null,
      });
      await mallory.close();
    });
  });
});

async function fill(
  dashboard: DashboardHarness,
): Promise<{ waiting: string; running: string; dead: string; asking: string }> {
  const agent = await createAgent(dashboard, hostile('agent'));
  const queue = encodeURIComponent(QUEUE);
  await agent.call('PUT', `/v1/queues/${queue}`, { delivery: 'pull', max_errors: 1 });
  const add = async (type: string): Promise<string> => {
    const job = {
      queue: QUEUE,
      type: hostile(type).slice(0, 120),
      payload: { [hostile('key')]: hostile('payload') },
      tags: [hostile('tag').slice(0, 100)],
    };
    return ((await agent.call('POST', '/v1/jobs', job)) as { readonly id: string }).id;
  };
  const dead = await add('type');
  await (await agent.claim(queue)).fail(hostile('code').slice(0, 100), hostile('message'));
  await agent.call('PATCH', `/v1/dead-jobs/${dead}`, {
    owner: hostile('owner'),
    note: hostile('note'),
  });
  await add('type');
  await (await agent.claim(queue)).ask(hostile('question'));
  const running = await add('type');
  const held = await agent.claim(queue);
  await held.step(hostile('step').replaceAll('/', '|'));
  await held.progress(hostile('progress'));
  const asking = await add('type');
  await (
    await agent.claim(queue)
  ).wait('ask', 'question', {
    question: hostile('question'),
    choices: [hostile('choice').slice(0, 100)],
  });
  const waiting = await add('type');
  await agent.call('POST', `/v1/queues/${queue}/pause`, { reason: hostile('reason') });
  const event = {
    aggregate_type: hostile('aggregate').slice(0, 100),
    aggregate_id: hostile('aggregate id'),
    type: hostile('event type').slice(0, 100),
  };
  await failDelivery(dashboard, agent, event, {
    code: hostile('event code').slice(0, 100),
    message: hostile('event error'),
  });
  await appendEvent(agent, event);
  const name = encodeURIComponent(hostile('schedule').replaceAll('/', '|').slice(0, 128));
  await agent.call('PUT', `/v1/schedules/${name}`, {
    cron: '0 3 * * *',
    time_zone: 'UTC',
    queue: QUEUE,
    type: 'nightly',
    payload: {},
  });
  return { waiting, running, dead, asking };
}
