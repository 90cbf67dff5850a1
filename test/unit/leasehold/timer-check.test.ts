import { beforeEach, expect, test, vi } from 'vitest';

interface Module {
  leasehold(options: { readonly jobs: [] }): {
    worker(app: { fetch(): Response }): {
      fetch(request: Request, env: object, context: object): Promise<Response>;
    };
  };
}

// The types of Workers contradict those of Node, so the compiler must not follow this import.
const file: string = '../../../functions/platforms/cloudflare/leasehold.ts';

const check = vi.hoisted(() => vi.fn<(declared: string) => Promise<void>>());
vi.mock('cloudflare:workers', () => ({
  env: { DATABASE_URL: 'postgres://app:secret@db.example.com/app' },
  exports: { default: () => undefined, LeaseholdTimer: { getByName: () => ({ check }) } },
  waitUntil: () => undefined,
}));
beforeEach(() => check.mockReset());

test('the first request lets the timer compare the schedules, and the next one if that failed', async () => {
  const { leasehold } = (await import(file)) as Module;
  const worker = leasehold({ jobs: [] }).worker({ fetch: () => new Response('app') });
  check.mockRejectedValueOnce(new Error('Its code was updated.')).mockResolvedValue();
  for (let requests = 1; requests <= 4; requests += 1) {
    let checking: unknown;
    const waitUntil = (task: Promise<unknown>) => (checking = task);
    const answer = await worker.fetch(new Request('https://app.test/'), {}, { waitUntil });
    await checking;
    expect(await answer.text()).toBe('app');
  }
  expect(check).toHaveBeenCalledTimes(2);
});
