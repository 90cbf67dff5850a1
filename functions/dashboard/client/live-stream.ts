/**
 * The tabs of a browser share one stream of changes. Over HTTP/1.1 a browser has only six connections per host, and the app
 * around the dashboard needs them too.
 *
 * The tab that was opened or shown last leads: it follows the log, and broadcasts all that it gets to the other visible
 * tabs. Each leader has a higher rank than the one before, which then stops. When a leader is hidden or closed, or falls
 * silent, a visible tab takes over. A hidden tab takes no part, and continues at its own cursor when it is shown. A tab
 * loads its data again if a new leader starts at another cursor. This needs no Web Locks, which pages over plain http don't
 * have.
 *
 * On some platforms, an open stream makes the server poll the database. There, a quiet and unused leader pauses the stream, and
 * the next tab that a person uses takes over.
 */
import type { Connection } from '../../../shared/client/connection.ts';
import { followLog, SILENCE_MS, type Followed } from '../../../shared/client/follow-log.ts';
import { pause } from '../../../shared/lib/async.ts';

export type StreamState = 'connecting' | 'live' | 'paused' | 'lost';

/** What a leader tells all tabs, including itself. */
export interface Broadcast {
  readonly rank: number;
  /** `released`: the leader has stopped, and another tab should take over. */
  readonly state: StreamState | 'released';
  readonly cursor: string | undefined;
  readonly message?: Followed | undefined;
}

interface StreamListener {
  /** After `reset`, loaded data may have missed a change. */
  readonly message: (message: Followed) => void;
  readonly state: (state: StreamState) => void;
  /** Must reach `receive` in the other tabs. */
  readonly broadcast: (broadcast: Broadcast) => void;
}

/** A stream that polls is paused after this time without a change or a use of the page. */
export const QUIET_MS = 60_000;
/** After a longer gap, loading again is cheaper than reading all missed events. */
const MAX_CATCH_UP_MS = 10 * 60_000;
/** The pause after an error that only an operator can repair. */
const RETRY_MS = 15_000;

export class SharedStream {
  readonly #connection: Connection;
  readonly #listener: StreamListener;
  /** The last broadcast, and when it came. */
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

  /** A person uses this tab. */
  touch(): void {
    this.#activeAt = this.#connection.clock.now();
    if (this.#isVisible && this.#last.state === 'paused') void this.#lead();
  }

  /** Takes over from a leader that has crashed or is frozen. Call it regularly. */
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
      // The random part decides between tabs that take over at the same moment.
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
    // The stream has started, so data that is loaded from now on misses nothing.
    if (state === 'live' && this.#hasGap) {
      this.#hasGap = false;
      this.#listener.message({ kind: 'reset' });
    }
    if (message) this.#listener.message(message);
  }
}
