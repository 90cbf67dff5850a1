import { fork, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { kill } from '../../support/processes.ts';

const FILE = fileURLToPath(new URL('./relay-process.ts', import.meta.url));

/**
 * Running relays. The first one runs alone, and is killed between a publish and its mark, so one event is sure to come twice.
 * Then the others start. At fixed intervals, one of them is killed and replaced at once.
 */
export interface KilledRelays {
  readonly kills: number;
  /** Stops the kills. */
  calm(): void;
  stop(): Promise<void>;
}

export function startRelays(options: {
  readonly relays: number;
  readonly killEveryMs: number;
  readonly maxKills: number;
  readonly args: readonly string[];
}): KilledRelays {
  const calm = new AbortController();
  let kills = 0;
  const start = (...mode: string[]): ChildProcess =>
    fork(FILE, [...options.args, ...mode], {
      execArgv: ['--experimental-strip-types', '--no-warnings'],
    });
  const first = start('die-after-publish');
  let running = [first];
  const killing = (async () => {
    await once(first, 'exit', { signal: calm.signal }).catch(() => undefined);
    if (calm.signal.aborted) return;
    kills += 1;
    running = Array.from({ length: options.relays }, () => start());
    for (let turn = 0; turn < options.maxKills; turn += 1) {
      await pause(options.killEveryMs, undefined, { signal: calm.signal }).catch(() => undefined);
      const at = turn % running.length;
      const victim = running[at];
      if (calm.signal.aborted || victim === undefined) return;
      await kill(victim);
      kills += 1;
      running[at] = start();
    }
  })();
  return {
    get kills() {
      return kills;
    },
    calm: () => calm.abort(),
    stop: async () => {
      calm.abort();
      await killing;
      await Promise.all(running.map(kill));
    },
  };
}
