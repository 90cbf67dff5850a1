/**
 * Shares one event stream among all of a browser's tabs. Over HTTP/1.1, a browser allows only six connections per host, and the
 * app that hosts the dashboard needs some of them too.
 *
 * One tab, the leader, reads the event stream and broadcasts every message to the other visible tabs.
 * - A tab becomes the leader when it is opened or shown. It announces a higher `rank`, which makes the old leader step down.
 * - If the leader is hidden, is closed or goes silent, another visible tab takes over.
 * - A hidden tab ignores broadcasts, and resumes from its last cursor when it is shown again.
 * - If a tab's cursor doesn't match the new leader's, the tab reloads its data.
 * We don't use Web Locks, because they aren't available on pages served over plain HTTP.
 *
 * On some platforms, the server has to poll the database while a stream is open. On those platforms, the leader pauses the stream
 * after a period with no changes or user activity. The next tab that the user interacts with takes over.
 */
import type { Connection } from '../../../shared/client/connection.ts';
import { followLog, SILENCE_MS, type Followed } from '../../../shared/client/follow-log.ts';
import { pause } from '../../../shared/lib/async.ts';

export type StreamState = 'connecting' | 'live' | 'paused' | 'lost';

/** A message from the leader tab to all tabs, including itself. */
export interface Broadcast {
  readonly rank: number;
  /** The stream's state, or `released` if the leader has stepped down and another tab should take over. */
  readonly state: StreamState | 'released';
  readonly cursor: string | undefined;
  readonly message?: Followed | undefined;
}

interface StreamListener {
  /** Called for each message. A `reset` message means that data loaded earlier may have missed a change. */
  readonly message: (message: Followed) => void;
  readonly state: (state: StreamState) => void;
  /** Sends a broadcast to the other tabs, which must pass it to `receive`. */
  readonly broadcast: (broadcast: Broadcast) => void;
}

/** If the server has to poll for changes, the stream is paused after this long with no changes or user activity. */
export const QUIET_MS = 60_000;
/** A tab that was disconnected for longer than this reloads its data, which is cheaper than reading all the missed events. */
const MAX_CATCH_UP_MS = 10 * 60_000;
/** How long to wait before reconnecting after an error that only an operator can fix. */
const RETRY_MS = 15_000;

export class SharedStream {
  readonly #connection: Connection;
  readonly #listener: StreamListener;
  /** The most recent broadcast. `#heardAt` is the time when it arrived. */
  #last: Broadcast = { rank: 0, state: 'released', cursor: undefined };
  #heardAt = 0;
  #activeAt = 0;
  #hasGap = true;
  #isVisible = false;
  #leading: AbortController | undefined;

  constructor(connection: Connection, listener: StreamListener) {
    this.#connection = connection;
    this.#listener = listener;
  }

  setVisible(isVisible: boolean): void {
    if (isVisible === this.#isVisible) return;
    this.#isVisible = isVisible;
    if (isVisible) void this.#lead();
    else if (this.#leading) this.#stop('released');
  }

  /** Records user activity in this tab, and resumes the stream if it is paused. */
  touch(): void {
    this.#activeAt = this.#connection.clock.now();
    if (this.#isVisible && this.#last.state === 'paused') void this.#lead();
  }

  /** Takes over if the leader tab has crashed or frozen. Call this periodically. */
  checkLeader(): void {
    const isSilent = this.#connection.clock.now() - this.#heardAt > SILENCE_MS;
    if (this.#isVisible && !this.#leading && isSilent && this.#last.state !== 'paused')
      void this.#lead();
  }

  receive(broadcast: Broadcast): void {
    if (!this.#isVisible || broadcast.rank < this.#last.rank) return;
    this.#leading?.abort();
    this.#leading = undefined;
    this.#apply(broadcast);
    if (broadcast.state === 'released') void this.#lead();
  }

  async #lead(): Promise<void> {
    const { clock, random, timer } = this.#connection;
    this.#leading = new AbortController();
    this.#activeAt = clock.now();
    const { signal } = this.#leading;
    const publish = (change: Partial<Broadcast>): void => {
      if (!signal.aborted) this.#publish(change);
    };
    publish({
      // The random fraction breaks ties between tabs that take over at the same moment.
      rank: Math.max(this.#last.rank + 1, clock.now()) + random.next(),
      state: 'connecting',
      cursor: clock.now() - this.#heardAt > MAX_CATCH_UP_MS ? undefined : this.#last.cursor,
    });
    const onProgress = ({ cursor, polls }: { cursor: string; polls: boolean }): void => {
      publish({ state: 'live', cursor });
      if (polls && !signal.aborted && clock.now() - this.#activeAt >= QUIET_MS)
        this.#stop('paused');
    };
    const client = { '~connection': this.#connection };
    while (!signal.aborted) {
      try {
        for await (const message of followLog(client, {
          cursor: this.#last.cursor,
          signal,
          onProgress,
        })) {
          if (message.kind === 'change') this.#activeAt = clock.now();
          if (message.kind !== 'cut') publish({ state: 'live', message });
          else publish({ state: this.#last.state === 'live' ? 'connecting' : 'lost' });
        }
      } catch {
        publish({ state: 'lost' });
        await pause(timer, RETRY_MS, signal);
      }
    }
  }

  #stop(state: 'paused' | 'released'): void {
    this.#leading?.abort();
    this.#leading = undefined;
    this.#publish({ state });
  }

  #publish(change: Partial<Broadcast>): void {
    const broadcast = { ...this.#last, message: undefined, ...change };
    this.#listener.broadcast(broadcast);
    this.#apply(broadcast);
  }

  #apply(broadcast: Broadcast): void {
    const { rank, state, cursor, message } = broadcast;
    if (rank !== this.#last.rank)
      this.#hasGap ||= cursor === undefined || cursor !== this.#last.cursor;
    this.#last = broadcast;
    this.#heardAt = this.#connection.clock.now();
    this.#listener.state(state === 'released' ? 'connecting' : state);
    // Wait until the stream is live before triggering a reload, so that the reloaded data can't miss a change.
    if (state === 'live' && this.#hasGap) {
      this.#hasGap = false;
      this.#listener.message({ kind: 'reset' });
    }
    if (message) this.#listener.message(message);
  }
}
