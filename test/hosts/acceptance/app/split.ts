/**
 * An app of two deployments, which stands in for `shop.ts`. The variable `ROLE` says which one this is: the `worker` has the
 * handlers, a `producer` only has their definitions, and a `caller` also runs a workflow whose child is the worker's.
 */
import { defineEvent, defineJob, unchecked } from 'leasehold';
import type { Jobs } from 'leasehold';
import { relay } from 'leasehold/relay';

const schema = unchecked<{ name: string }>();
/** A long lease keeps the watchdogs far away, because any poll would make up for a lost wake-up. */
const common = { schema, lease: '4 min' } as const;
const signedUp = defineEvent({ type: 'user.signed_up', schema });
const changed = defineEvent({
  type: 'order.changed',
  schema,
  outbox: { aggregateType: 'order', aggregateId: ({ name }) => name },
});
const invited = defineEvent({ type: 'user.invited', schema });
const mail = defineJob({ ...common, type: 'mail', on: [signedUp] });
const offer = defineJob({ ...common, type: 'offer' });
const charge = defineJob({ ...common, type: 'charge', maxAttempts: 1 });
const order = defineJob({ ...common, type: 'order' });

/** The body of `POST /<write>`. The observer knows the job by its `name`. */
export interface Input {
  readonly name: string;
  readonly id: string;
  readonly txUrl: string;
}

const WRITES = {
  enqueue: (jobs, { name }) => jobs.enqueue(mail, { name }),
  delay: (jobs, { name }) => jobs.enqueue(mail, { name }, { delay: '1 s' }),
  list: (jobs, { name }) => jobs.enqueue(Array.from({ length: 7 }, () => mail.job({ name }))),
  join: (jobs, { name, txUrl }) => jobs.enqueue(mail, { name }, { tx: toTransaction(txUrl) }),
  append: (jobs, { name, txUrl }) =>
    jobs.publish(changed, { name }, { tx: txUrl ? toTransaction(txUrl) : null }),
  publish: (jobs, { name }) => jobs.publish(signedUp, { name }),
  invite: (jobs, { name }) => jobs.publish(invited, { name }),
  offer: (jobs, { name }) => jobs.enqueue(offer, { name }),
  replace: (jobs, { name }) =>
    jobs.enqueue(offer, { name }, { delay: '1 h', dedupKey: name, onDuplicate: 'replace' }),
  signal: (jobs, { id }) => jobs.sendSignal(id, 'accepted'),
  cancel: (jobs, { id }) => jobs.cancel(id),
  charge: (jobs, { name }) => jobs.enqueue(charge, { name }),
  retry: (jobs, { id }) => jobs.retry(id),
  pause: (jobs) => jobs.queues.pause('mail'),
  resume: (jobs) => jobs.queues.resume('mail'),
  schedule: (jobs, { name }) =>
    jobs.schedules.upsert(name, mail, { cron: '* * * * *', payload: { name } }),
  order: (jobs, { name }) => jobs.enqueue(order, { name }),
} satisfies Record<string, (jobs: Jobs, input: Input) => Promise<unknown>>;
export type Write = keyof typeof WRITES;

export function createShop(env: Readonly<Record<string, string | undefined>>) {
  const { ROLE = 'worker', WAKE_URL, OBSERVER_URL = '', EVENTS_URL, EVENTS_KEY } = env;
  const visit = async (name: string): Promise<string> =>
    (await fetch(OBSERVER_URL, { method: 'POST', body: JSON.stringify({ name }) })).text();
  const handlers = [
    mail.implement(({ payload }) => visit(payload.name)),
    defineJob({
      ...common,
      type: 'offer',
      run: async ({ payload }, ctx) => {
        await ctx.waitFor('accepted', { timeout: '1 h' });
        await ctx.step('thank', () => visit(`${payload.name}/accepted`));
      },
      onCancel: ({ payload }) => visit(`${payload.name}/cancelled`),
    }),
    // The other deployments don't list this listener.
    defineJob({
      ...common,
      type: 'invite',
      on: [invited],
      orderingKey: () => 'all',
      run: ({ payload }) => visit(payload.name),
    }),
    charge.implement(async ({ payload }) => {
      await visit(payload.name);
      throw new Error('The card was declined.');
    }),
  ];
  const workflow = order.implement(async ({ payload: { name } }, ctx) => {
    await ctx.call('confirm', mail, { name: `${name}/child` });
    await ctx.sleep('pack', '1 s');
    await ctx.step('ship', () => visit(`${name}/parent`));
  });
  const others = [mail, offer, charge, ...(ROLE === 'caller' ? [workflow] : [])];
  // Only the worker has a target, so only the worker can relay.
  const use =
    ROLE === 'worker' && EVENTS_URL
      ? [relay({ url: EVENTS_URL, secrets: [EVENTS_KEY], allowHttp: true })]
      : [];
  return {
    options: { name: ROLE, wakeUrl: WAKE_URL, jobs: ROLE === 'worker' ? handlers : others, use },
    handle: async (request: Request, jobs: Jobs): Promise<Response> => {
      if (request.method !== 'POST') return new Response('Welcome.');
      const write = WRITES[new URL(request.url).pathname.slice(1) as Write];
      return Response.json((await write(jobs, (await request.json()) as Input)) ?? {});
    },
  };
}

function toTransaction(txUrl: string) {
  return async (text: string, values: unknown[]) =>
    (await fetch(txUrl, { method: 'POST', body: JSON.stringify({ text, values }) })).json();
}
