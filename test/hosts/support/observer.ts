import { EventEmitter, once } from 'node:events';
import { json } from 'node:stream/consumers';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import type { Visit } from '../acceptance/app/shop.ts';

/** One piece of work of the shop. Times are milliseconds since 1970. */
export interface Run extends Visit {
  readonly startedAt: number;
  endedAt?: number;
  /** `cut`: the job hung up, because its `signal` fired or its process died. */
  state: 'running' | 'done' | 'cut';
  /** Lets the work end. */
  release(): void;
}

/** The server that the shop's jobs call. A `prefix` selects runs by the start of their names. */
export interface Observer {
  readonly url: string;
  /** In the order of their starts. */
  runs(prefix?: string): Run[];
  running(prefix?: string): Run[];
  /** The most that ran at the same time. */
  peak(prefix?: string): number;
  /** Waits until `count` runs have started, and returns all. */
  started(prefix: string, count?: number): Promise<[Run, ...Run[]]>;
  /** Waits until a start or an end makes the condition true. */
  until(condition: () => boolean): Promise<void>;
  /** Lets these runs end, also those that start later. */
  release(prefix?: string): void;
  /** Forgets all runs, and what was released. */
  reset(): void;
  close(): Promise<void>;
}

export async function startObserver(): Promise<Observer> {
  const server = await startLoopbackServer();
  const changes = new EventEmitter().setMaxListeners(0);
  const all: Run[] = [];
  const steps: { readonly name: string; readonly step: number }[] = [];
  const released: string[] = [];
  server.serve((request, response) => {
    const begin = (visit: Visit): void => {
      const end = (state: Run['state']): void => {
        if (run.state !== 'running') return;
        Object.assign(run, { state, endedAt: Date.now() });
        steps.push({ name: run.name, step: -1 });
        clearTimeout(timer);
        response.end();
        changes.emit('change');
      };
      const release = (): void => end('done');
      const run: Run = { ...visit, startedAt: Date.now(), state: 'running', release };
      const timer = visit.ms === undefined ? undefined : setTimeout(release, visit.ms);
      all.push(run);
      steps.push({ name: run.name, step: 1 });
      response.on('close', () => end('cut'));
      if (visit.slowHeaders !== true) response.write('working');
      changes.emit('change');
      if (released.some((prefix) => run.name.startsWith(prefix))) release();
    };
    json(request).then(
      (visit) => begin(visit as Visit),
      () => response.destroy(), // The job died while it sent the request.
    );
  });
  const runs = (prefix = ''): Run[] => all.filter(({ name }) => name.startsWith(prefix));
  const until = async (condition: () => boolean): Promise<void> => {
    while (!condition()) await once(changes, 'change');
  };
  return {
    url: server.url('/'),
    runs,
    until,
    running: (prefix) => runs(prefix).filter(({ state }) => state === 'running'),
    peak: (prefix = '') => {
      let [now, most] = [0, 0];
      for (const { name, step } of steps) {
        if (name.startsWith(prefix)) most = Math.max(most, (now += step));
      }
      return most;
    },
    started: async (prefix, count = 1) => {
      await until(() => runs(prefix).length >= count);
      return runs(prefix) as [Run, ...Run[]];
    },
    release: (prefix = '') => {
      released.push(prefix);
      for (const run of runs(prefix)) run.release();
    },
    reset: () => [all, steps, released].forEach((list) => list.splice(0)),
    close: () => server.close(),
  };
}
