/** Unsettled events in the memory of the feed. Their number is limited, and an old state never replaces a newer one. */
import { describe, expect, test } from 'vitest';

import type { LogEvent } from '../../../shared/history/schemas.ts';
import { RecentChanges } from '../../../shared/history/recent-changes.ts';
import type { LogChangesPage } from '../../../shared/history/changes.ts';
import { MAX_RECENT_EVENTS } from '../../../shared/lib/limits.ts';

type Told = LogChangesPage['jobs'][number];

function event(id: number, settled: boolean): LogEvent {
  const cursor = settled ? `1_j${id}` : null;
  return { id: `j${id}`, cursor, job_id: `job-${id}`, queue: 'q' } as unknown as LogEvent;
}

function page(events: readonly LogEvent[], state: string): LogChangesPage {
  const jobs = events.map(({ job_id: id }) => ({ id, state }) as unknown as Told);
  const cursor = events.findLast((one) => one.cursor !== null)?.cursor ?? '1_j0';
  return { events: [...events], jobs, cursor, seen: '', more: false, has_early: true };
}

describe('S2.7 early events', () => {
  test('only the newest are kept, up to a limit, however long a transaction runs', () => {
    const recent = new RecentChanges('1_j0');
    const size = 100;
    const ids = (): string[] => recent.early().flatMap(({ events }) => events.map(({ id }) => id));
    const pages = MAX_RECENT_EVENTS / size;
    for (let at = 0; at < pages; at += 1) {
      recent.add(
        page(
          Array.from({ length: size }, (_, i) => event(at * size + i, false)),
          'queued',
        ),
      );
    }
    expect(ids()).toHaveLength(MAX_RECENT_EVENTS);
    recent.add(page([event(MAX_RECENT_EVENTS, false)], 'queued'));
    expect(ids()).toHaveLength(MAX_RECENT_EVENTS - size + 1);
    expect(ids().at(0)).toBe(`j${size}`);
    expect(ids().at(-1)).toBe(`j${MAX_RECENT_EVENTS}`);
  });

  test('leave no outdated job behind after their own event was settled', () => {
    const recent = new RecentChanges('1_j0');
    recent.add(page([event(1, false), event(2, false)], 'running'));
    recent.add(page([event(1, true)], 'succeeded'));
    const sentJobs = [...(recent.after('1_j0') ?? []), ...recent.early()].flatMap(
      ({ jobs }) => jobs,
    );
    const last = new Map(sentJobs.map((job) => [job.id, job.state]));
    expect(last).toEqual(
      new Map([
        ['job-1', 'succeeded'],
        ['job-2', 'running'],
      ]),
    );
  });
});
