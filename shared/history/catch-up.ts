/** Sends a viewer of the live feed the events that it missed while it was away. */
import { compareCursors, isAfter, isUnknownCursor, laterCursor } from './changes.ts';
import type { LogChangesPage, StartPosition } from './changes.ts';
import { RecentChanges } from './recent-changes.ts';
import { Viewer } from './viewers.ts';

interface CatchUpSource {
  /** Returns the feed's position in the log, or undefined before its first read. */
  position(): { readonly cursor: string; readonly recent: RecentChanges } | undefined;
  /** Resolves when the feed has a position, or the viewer has disconnected. */
  waitForPosition(viewer: Viewer): Promise<void>;
  /** Reads a page of the log from the database. Viewers that need the same page at the same time share one query. */
  page(position: StartPosition): Promise<LogChangesPage>;
  /** Requests a fresh overview, because the viewer missed some changes. */
  overviewIsDue(): void;
  /** Whether the outbox has changed lately. A viewer's cursor doesn't tell if it has seen that. */
  hasOutboxChanged(): boolean;
  /** Logs a failed read, and waits before the retry. */
  backOff(error: unknown): Promise<void>;
}

/**
 * Sends a viewer the events it missed, and then switches it to live changes. Pages come from the in-memory cache if possible.
 * Otherwise they are read from the database, only as fast as the viewer consumes them. Events that arrive in the meantime aren't
 * lost, because the feed adds them to the cache.
 */
export async function catchUp(viewer: Viewer, source: CatchUpSource): Promise<void> {
  const firstCursor = viewer.at;
  /** The last page that was read from the database for this viewer. */
  let last: LogChangesPage | undefined;
  while (!viewer.gone) {
    await source.waitForPosition(viewer);
    const now = source.position();
    const { at } = viewer;
    if (now === undefined) continue;
    if (at === undefined) {
      if (viewer.isLost) viewer.sendReset(now.cursor);
      else viewer.sendStart(now.cursor);
      continue;
    }
    const order = compareCursors(at, now.cursor);
    const missed = order < 0 ? now.recent.after(at) : [];
    // The viewer needs a database read if the cache doesn't have everything that it missed, and in two more cases:
    // - Its cursor is ahead of the feed's. Either the feed missed a notification, or the cursor is from another database.
    // - Its last read had more pages. We must read to the last page, because events without a cursor come last.
    const isCaughtUp = last === undefined ? order <= 0 : !last.more;
    if (missed !== undefined && isCaughtUp) {
      for (const page of missed) viewer.sendChanges(page, page.cursor);
      viewer.at = laterCursor(at, now.cursor);
      for (const early of now.recent.early()) {
        // Stop when the viewer's buffer is half full. Otherwise a slow viewer would be disconnected here every time it
        // reconnects. The skipped events aren't lost: they have no cursor yet, and the feed sends them again when they get one.
        if (!viewer.hasRoom) break;
        viewer.sendChanges(early, viewer.at);
      }
      if (firstCursor !== undefined && (firstCursor !== viewer.at || source.hasOutboxChanged()))
        source.overviewIsDue();
      viewer.sendStart(viewer.at);
      viewer.live = true;
      return;
    }
    try {
      // Some events are sent before they have a cursor, so `cursor` can't exclude them from the next page. Pass the last read's
      // snapshot (`seen`), so that they aren't repeated.
      const from: StartPosition = last?.more ? { cursor: at, seen: last.seen } : { cursor: at };
      const page = await source.page(from);
      last = page;
      // On the last page, advance the viewer to at least the feed's cursor. No event is skipped, because the feed had reached
      // that cursor before we read the page.
      const cursor = page.more ? page.cursor : laterCursor(page.cursor, now.cursor);
      viewer.sendChanges({ events: page.events.filter(isAfter(at)), jobs: page.jobs }, cursor);
    } catch (error) {
      if (isUnknownCursor(error)) viewer.sendReset(now.cursor);
      else await source.backOff(error);
    }
    await viewer.drained();
  }
}
