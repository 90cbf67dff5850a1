/** The outbox, the inbox, and the feeds that others read with a cursor. */
import type { App, Call, ClaimedEvent, Row } from '../app.ts';
import { add, ask, BY_OPERATOR, call, inTurn, pass, poll, SAME_ID } from '../calls.ts';
import type { Scenes } from '../scene.ts';

/** Appends an event to the n-th of several aggregates that share a shard. */
export function append(aggregate: number, name: string): Call {
  return (app) => {
    const aggregate_id =
      (app.memory.notes['aggregates'] as string[] | undefined)?.[aggregate] ?? '1';
    const event = { id: app.id(name), aggregate_type: 'o', aggregate_id, type: 'e' };
    return app.callInTransaction('append_event', event);
  };
}

const chooseAggregates: Call = async (app) => {
  const rows = await app.query(
    `select i::text as id from generate_series(1, 99) i where leasehold.outbox_shard('o', i::text) = 5 limit 2`,
  );
  app.memory.notes['aggregates'] = rows.map(({ id }) => id);
};
const relay =
  (outcome?: string): Call =>
  (app) =>
    app.relay(outcome);
const onEvent = (routine: string) =>
  call(routine, (app) => ({ event_ids: [app.id('e1')], ...BY_OPERATOR }));
const TWO_EVENTS = [chooseAggregates, append(0, 'e1'), append(0, 'e2')];

/** The relay claims events, and keeps them for `acknowledge`. */
const claimEvents: Call = async (app) =>
  void (app.memory.notes['claimed'] = await app.claimEvents());
function acknowledge(outcome: string, more?: { is_late: true }): Call {
  return (app) => {
    const events = app.memory.notes['claimed'] as ClaimedEvent[];
    return app.acknowledge(more ? events.slice(0, 1) : events, outcome, more);
  };
}

const RECEIVED = { consumer: 'c', aggregate_type: 'o', aggregate_id: '1' };

/** Receives a version as `processInOrder` does, with a transaction for each call. */
function deliver(version: number): Call {
  const toEvent = (one: number) => ({ ...RECEIVED, event_id: `e${one}`, version: one });
  const apply = async (app: App, one: number) => {
    const outcome = await app.call('accept_event', { ...toEvent(one), policy: 'strict' });
    // The order in which the two sides hear of their commits says nothing, so note each version on its own.
    if (outcome === 'accepted') app.receive(`applied ${one}`, one);
    return outcome;
  };
  return async (app) => {
    while ((await apply(app, version)) === 'gap')
      if (await app.call('park_event', { ...toEvent(version), event: {} })) break;
    for (let next: Row | undefined; ([next] = await app.rows('parked_event', RECEIVED)), next;)
      await apply(app, Number(next['version']));
  };
}

function applyIfNewer(version: number): Call {
  const event = { ...RECEIVED, event_id: `e${version}`, version };
  return call('accept_event', { ...event, policy: 'apply-newer-only' });
}

interface Feeds {
  readonly log?: unknown;
  readonly outbox?: unknown;
  readonly count: number;
}

const readFeeds: Call = async (app) => {
  const {
    log = null,
    outbox = null,
    count = 0,
  } = (app.memory.notes['feeds'] ?? {}) as Partial<Feeds>;
  const [row] = await app.rows('job_events_since', { cursor: log, filter: {}, limit: 200 });
  const page = row?.['job_events_since'] as { next_cursor: string; events: unknown[] };
  const events = await app.rows('events_since', { cursor: outbox, limit: 200 });
  app.memory.notes['feeds'] = {
    log: page.next_cursor,
    outbox: events.at(-1)?.['cursor'] ?? outbox,
    count: count + page.events.length + events.length,
  };
};
const checkFeeds: Call = async (app) => {
  const [row] = await app.query(`
    select (select count(*) from leasehold.job_events) + (select count(*) from leasehold.queue_events where xact_id is not null)
      + (select count(*) from leasehold.outbox_events) as count`);
  const { count } = app.memory.notes['feeds'] as Feeds;
  if (count !== Number(row?.['count']))
    throw new Error('The feeds have skipped or repeated an event.');
};

export const EVENT_SCENES: Scenes = {
  outbox: {
    given: [chooseAggregates, append(0, 'e1'), append(1, 'f1')],
    calls: {
      append: append(0, 'e2'),
      append_too: append(0, 'e3'),
      relay: relay(),
      refuse: relay('failed'),
      claim_again: ask('claim_events', { owner: 'r', claim_id: SAME_ID }, 'version'),
      poll,
    },
  },
  // The receiver has refused an event, so its aggregate's later events are held back.
  outbox_held: {
    given: [...TWO_EVENTS, relay('failed'), relay(), append(1, 'f1')],
    calls: {
      append: append(0, 'e3'),
      relay: relay(),
      later: inTurn(pass(5), relay()),
      refuse: inTurn(pass(5), relay('failed')),
      poll,
    },
  },
  // The shard's watermark moves on while a producer's transaction is open.
  outbox_late: {
    given: [chooseAggregates],
    meanwhile: [append(1, 'f1'), relay(), append(1, 'f2'), relay(), append(1, 'f3')],
    calls: {
      append: append(0, 'e1'),
      relay: relay(),
      more: inTurn(append(0, 'e2'), relay()),
      poll,
    },
    races: (_, b) => b === 'append',
  },
  outbox_claimed: {
    given: [...TWO_EVENTS, claimEvents],
    calls: {
      published: acknowledge('published'),
      failed: acknowledge('failed'),
      append: append(0, 'e3'),
      expire: inTurn(pass(31), relay()),
    },
  },
  outbox_quarantined: {
    given: [...TWO_EVENTS, relay('rejected'), append(1, 'f1')],
    calls: {
      append: append(0, 'e3'),
      relay: relay(),
      replay: onEvent('replay_events'),
      skip: onEvent('skip_events'),
    },
  },
  // A slow send outlasts its batch, and is reported on its own.
  outbox_sending: {
    given: [...TWO_EVENTS, claimEvents, acknowledge('sending'), append(1, 'f1')],
    calls: {
      append: append(0, 'e3'),
      relay: relay(),
      expire: inTurn(pass(31), relay()),
      published: acknowledge('published', { is_late: true }),
      failed: acknowledge('failed', { is_late: true }),
    },
  },
  outbox_old: {
    given: [chooseAggregates, append(0, 'e1'), relay(), pass(10 * 86_400)],
    calls: {
      retain: call('retain_outbox', { limit: 100, payload_days: 1, event_days: 2, inbox_days: 1 }),
      replay: onEvent('replay_events'),
      append: append(0, 'e2'),
    },
  },
  inbox: {
    given: [],
    calls: {
      first: deliver(1),
      second: deliver(2),
      third: deliver(3),
      unordered: call('accept_event', { consumer: 'c', event_id: 'x' }),
    },
  },
  // The newest state wins, so an older version must not be applied after a newer one.
  inbox_newer: {
    given: [applyIfNewer(3)],
    calls: { fourth: applyIfNewer(4), fifth: applyIfNewer(5) },
    compares: 'select version from leasehold.inbox_versions',
  },
  feeds: {
    given: [chooseAggregates],
    meanwhile: [add('m'), append(1, 'f1'), readFeeds],
    calls: { add: add('a'), append: append(0, 'e1'), read: readFeeds },
    races: (_, b) => b !== 'read',
    afterwards: [readFeeds, checkFeeds],
  },
};
