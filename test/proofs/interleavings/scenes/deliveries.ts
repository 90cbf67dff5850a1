/** An event whose publisher doesn't list its listener. The listener's worker turns the delivery into a job. */
import type { Call } from '../app.ts';
import { add, call, deploy, inTurn, KEY, pass, publish, sql } from '../calls.ts';
import type { Scenes } from '../scene.ts';

const declareListener = sql(
  `insert into leasehold.listeners values ('ordered', 't', 'app', 'q', true)`,
);
const publishOrder = call('publish_events', (app) => {
  const job = { payload: { name: 'a' }, origin: { event: { id: app.id('o'), type: 'ordered' } } };
  return { deliveries: { listed: { ordered: [] }, events: [{ job }] }, jobs: [], actor: 'app' };
});

/** A publisher that lists the listener repeats the event. */
const repeatOrder: Call = async (app) => {
  const event = { id: app.id('o'), type: 'ordered' };
  const [row] = await app.query(`select leasehold.listener_job_id('${event.id}', 't') as id`);
  const job = { ...row, queue: 'q', type: 't', payload: { name: 'a' }, origin: { event } };
  await app.call('enqueue_batch', { jobs: [job], actor: 'app' });
};

/** A producer in SQL publishes an event with all effects. */
const EVENT = { type: 'ordered', payload: { name: 'a' }, aggregate_type: 'o', aggregate_id: '1' };
const publishInSql: Call = (app) =>
  app.callInTransaction('publish_event', { ...EVENT, id: app.id('o'), key: '1' });
const appendOnly: Call = (app) =>
  app.callInTransaction('append_event', { ...EVENT, id: app.id('o') });

function deliver(job: object): Call {
  return async (app) => {
    const [row] = await app.query(
      `select id from leasehold.jobs where type = 'leasehold.delivery'`,
    );
    return await app.call('deliver', { delivery_id: row?.['id'], job });
  };
}

/** The drain serves only the app's own queues, but it completes any job that has been claimed. */
const claimDelivery: Call = async (app) => {
  const [row] = await app.query(`select leasehold.delivery_queue('q') as queue`);
  await app.claim(row);
};

const LISTENERS = [{ event: 'ordered', type: 't', queue: 'q', has_keys: true, merges_jobs: true }];
const markMissing = sql('update leasehold.listeners set is_missing = true');

export const DELIVERY_SCENES: Scenes = {
  delivery_new: { given: [declareListener], calls: { publish: publishOrder } },
  event_doors: { given: [declareListener], calls: { publish: publishInSql, append: appendOnly } },
  // A rollback brings a deleted listener back, while a person removes it.
  listener_missing: {
    given: [declareListener, markMissing],
    calls: {
      returns: deploy(1, 'q', {}, { details: { listeners: LISTENERS } }),
      remove: sql(`do $$ begin perform leasehold.remove_listener('t');
        exception when sqlstate 'LH001' then null; end $$`),
    },
    compares: 'select job_type, is_missing from leasehold.listeners',
  },
  // A later event cancels the listener's job, whether or not it has been delivered yet.
  delivery_cancelled: {
    given: [declareListener, publishOrder, pass(1)],
    calls: { deliver: deliver({ cancel_on: ['paid'], delay_ms: 60_000 }), publish },
  },
  delivery_repeated: {
    given: [declareListener, publishOrder],
    calls: { deliver: deliver({}), repeat: repeatOrder },
  },
  delivery_keyed: {
    given: [declareListener, publishOrder],
    calls: { deliver: deliver(KEY), add: add('b', KEY) },
    atOnce: inTurn(deliver(KEY), claimDelivery),
  },
};
