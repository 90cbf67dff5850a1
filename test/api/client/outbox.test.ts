import { describe, expect, test } from 'vitest';

import { runRelay } from '../../../shared/dispatch/tasks.ts';
import { webIds } from '../../../shared/lib/web-ports.ts';
import { useApp } from '../../support/app.ts';
import { withClient } from '../../support/with-client.ts';

const network = await withClient(await useApp());

const ORDER = { aggregate_type: 'order', aggregate_id: 'ünï/1', type: 'order.placed' };

describe('the outbox', () => {
  test('stores events with their versions, and returns them in order', async () => {
    const { api } = network.client;
    const first = await api.appendEvent({ ...ORDER, payload: { total: 10 } });
    expect(first).toMatchObject({ outcome: 'appended', version: 1 });
    const second = await api.appendEvent({ ...ORDER, version: 2 });
    await expect(api.appendEvent({ ...ORDER, version: 2 })).rejects.toMatchObject({
      code: 'version_conflict',
      facts: { expected_version: 3 },
    });
    const { events } = await api.readAggregateEvents({
      aggregate_type: 'order',
      aggregate_id: 'ünï/1',
      after_version: 1,
    });
    expect(events).toEqual([
      expect.objectContaining({ id: second.id, version: 2, has_payload: false, state: 'pending' }),
    ]);
    const page = await api.listEvents({ aggregate_type: 'order', aggregate_id: 'ünï/1', limit: 1 });
    expect(page.events.map(({ version }) => version)).toEqual([2]);
    const rest = await api.listEvents({
      aggregate_type: 'order',
      aggregate_id: 'ünï/1',
      cursor: page.next_cursor ?? '',
    });
    expect(rest.events.map(({ version }) => version)).toEqual([1]);
    // An open transaction in any database of the server delays the feed.
    await expect
      .poll(async () => (await api.readEventFeed({})).events.map(({ id }) => id), {
        timeout: 60_000,
      })
      .toEqual([first.id, second.id]);
  }, 120_000);

  test('appending is safe to repeat after a lost answer', async () => {
    const { api } = network.client;
    network.app.http.endpoint.faults.next({ kind: 'drop_after_commit' }, { match: /append_event/ });
    const { id } = await api.appendEvent({ ...ORDER, aggregate_id: 'lost' });
    const { events } = await api.readAggregateEvents({
      aggregate_type: 'order',
      aggregate_id: 'lost',
    });
    expect(events.map((event) => event.id)).toEqual([id]);
  });

  test('shows an event that could not be published, and can replay or skip it', async () => {
    const { api } = network.client;
    const { id } = await api.appendEvent({ ...ORDER, aggregate_id: 'poison' });
    const publishing = network.app.deps({
      publisher: {
        publish: async () => ({
          outcome: 'rejected',
          error: { code: 'http_422', message: 'No.' },
        }),
      },
    });
    await runRelay(publishing);
    expect(await api.getEvent({ id })).toMatchObject({
      state: 'quarantined',
      last_error: { code: 'http_422' },
    });
    expect(await api.replayEvents({ event_ids: [id], reason: 'repaired' })).toMatchObject({
      resolved: 1,
      events: [{ id, outcome: 'replayed' }],
    });
    await runRelay(publishing);
    expect(await api.skipEvents({ event_ids: [id], reason: 'test data' })).toMatchObject({
      resolved: 1,
    });
    expect(await api.getEvent({ id })).toMatchObject({ state: 'skipped' });
    expect(await api.getEvent({ id: webIds.uuidv7() })).toBeUndefined();
    expect(await api.readOutboxMetrics({})).toMatchObject({ pending: { capped: false } });
  });
});
