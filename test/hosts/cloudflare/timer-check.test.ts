import { beforeEach, expect, test, vi } from 'vitest';

import { readIfPresent } from '../../../infra/generate/source-files.ts';

interface Module {
  leasehold(options: { readonly jobs: [] }): {
    worker(app: { fetch(): Response; scheduled?(event: object): void }): {
      scheduled(event: object): Promise<void>;
      fetch(request: Request, env: object, context: object): Promise<Response>;
    };
  };
}

// The types of Workers contradict those of Node, so the compiler must not follow this import.
const file: string = '../../../functions/platforms/cloudflare/leasehold.ts';

const check = vi.hoisted(() => vi.fn<(declared: string) => Promise<void>>());
vi.mock('cloudflare:workers', () => ({
  env: { DATABASE_URL: 'postgres://app:secret@ep-x.eu.aws.neon.tech/app' },
  exports: { default: () => undefined, LeaseholdTimer: { getByName: () => ({ check }) } },
  waitUntil: () => undefined,
}));
beforeEach(() => check.mockReset().mockResolvedValue());

test('the first request lets the timer compare the schedules, and the next one if that failed twice', async () => {
  const { leasehold } = (await import(file)) as Module;
  const worker = leasehold({ jobs: [] }).worker({ fetch: () => new Response('app') });
  const failure = new Error('Its code was updated.');
  check.mockRejectedValueOnce(failure).mockRejectedValueOnce(failure).mockResolvedValue();
  for (let requests = 1; requests <= 4; requests += 1) {
    let checking: unknown;
    const waitUntil = (task: Promise<unknown>) => (checking = task);
    const answer = await worker.fetch(new Request('https://app.test/'), {}, { waitUntil });
    await checking;
    expect(await answer.text()).toBe('app');
  }
  expect(check).toHaveBeenCalledTimes(3);
});

test("each trigger checks the timer, but that of the guide does not run the app's scheduled", async () => {
  const { leasehold } = (await import(file)) as Module;
  const scheduled = vi.fn<(event: object) => void>();
  const worker = leasehold({ jobs: [] }).worker({ fetch: () => new Response(), scheduled });
  const ours = /"crons": \["(.+?)"/.exec(readIfPresent('docs/run/deploy-cloudflare.md') ?? '')?.[1];
  const theirs = ['0 3 * * *', '0 * * * *', '7 * * * *'];
  for (const cron of [ours, ...theirs]) await worker.scheduled({ cron });
  expect(check).toHaveBeenCalledTimes(4);
  expect(scheduled.mock.calls).toEqual(theirs.map((cron) => [{ cron }]));
});
