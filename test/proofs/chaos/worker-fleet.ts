import { setTimeout as pause } from 'node:timers/promises';

import { isAlive } from '../../support/processes.ts';
import { buildWorker, TUNED_SERVICE } from '../../support/build-worker.ts';
import type { WorkerBuild } from '../../support/build-worker.ts';
import { startWorker } from '../../support/start-worker.ts';
import type { LocalWorker } from '../../support/start-worker.ts';

const CRON_EVERY_MS = 1000;
const CRON_TIMEOUT_MS = 15_000;
const POLL_MS = 10;
const START_TRIES = 5;
const FLAGS_VARIABLE = 'MINIFLARE_WORKERD_V8_FLAGS';
/**
 * Makes memory leaks visible. The runtime keeps about 20 KiB per request outside the heap, until V8 collects the
 * objects that point to it. V8 often collects late, so a process can grow by hundreds of MiB without a leak. These
 * flags make every collection a full and early one, halve the heap limit of the platform, and print the remaining
 * heap size.
 */
const V8_FLAGS = '--gc-global --max-semi-space-size=1 --max-old-space-size=64 --trace-gc';
const COLLECTION = /(0x[0-9a-f]+)\].*Mark-Compact[^>]*-> (\d+(?:\.\d+)?) /;

/** Workers in separate workerd processes. They are killed and restarted, and each gets its own cron ticks. */
export class WorkerFleet {
  readonly #build: WorkerBuild;
  readonly #env: Readonly<Record<string, string>>;
  readonly #slots: (LocalWorker | undefined)[];
  /** Starts run one after another, because a new process is found as the child process that did not exist before. */
  #starting: Promise<void> = Promise.resolve();
  #turn = 0;
  #kills = 0;
  #ticks = 0;
  #stopping = false;
  readonly #heaps = new Map<string, number>();

  private constructor(build: WorkerBuild, env: Readonly<Record<string, string>>, workers: number) {
    this.#build = build;
    this.#env = env;
    this.#slots = Array.from({ length: workers }, () => undefined);
  }

  /** @param folder where the bundle goes */
  static async start(options: {
    readonly folder: string;
    readonly env: Readonly<Record<string, string>>;
    readonly workers: number;
  }): Promise<WorkerFleet> {
    const fleet = new WorkerFleet(
      await buildWorker(options.folder, TUNED_SERVICE),
      options.env,
      options.workers,
    );
    // The flags cost much time, and only the first Worker is measured.
    process.env[FLAGS_VARIABLE] = V8_FLAGS;
    for (const slot of fleet.#slots.keys()) {
      await fleet.#startIn(slot);
      delete process.env[FLAGS_VARIABLE];
    }
    return fleet;
  }

  get kills(): number {
    return this.#kills;
  }

  /** Successful cron ticks. */
  get ticks(): number {
    return this.#ticks;
  }

  /** Process ids. The first Worker is never killed, so that its memory can be compared over time. */
  get pids(): readonly (number | undefined)[] {
    return this.#slots.map((worker) => worker?.pid);
  }

  /** Size of the largest heap in the first Worker after its last full garbage collection, in MiB. */
  get liveHeap(): number {
    return Math.max(0, ...this.#heaps.values());
  }

  /** The URL of a running Worker, a different one each time. */
  url(): string {
    for (let tries = 0; tries < this.#slots.length; tries += 1) {
      this.#turn = (this.#turn + 1) % this.#slots.length;
      const worker = this.#slots[this.#turn];
      if (worker !== undefined) return worker.url;
    }
    return 'http://127.0.0.1:9'; // no Worker is running, so the caller retries
  }

  /** Kills any Worker except the first with SIGKILL, and starts a new one. */
  async kill(choose: (count: number) => number): Promise<void> {
    const slot = 1 + choose(this.#slots.length - 1);
    const worker = this.#slots[slot];
    if (worker === undefined) return;
    this.#slots[slot] = undefined;
    process.kill(worker.pid, 'SIGKILL');
    while (isAlive(worker.pid)) await pause(POLL_MS);
    this.#kills += 1;
    await worker.stop();
    await this.#startIn(slot);
  }

  /** Calls the cron of each Worker in turn until `signal`, as a platform does. */
  async tick(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      for (const worker of this.#slots) {
        if (worker === undefined) continue;
        const ticked = worker.runCron().then(
          () => void (this.#ticks += 1),
          () => undefined, // the Worker was killed or has no database; the next tick follows
        );
        await Promise.race([ticked, pause(CRON_TIMEOUT_MS, undefined, { ref: false })]);
        await pause(CRON_EVERY_MS / this.#slots.length);
      }
    }
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    await this.#starting;
    for (const worker of this.#slots) await worker?.stop();
  }

  async #startIn(slot: number): Promise<void> {
    this.#starting = this.#starting.then(async () => {
      for (let tries = 1; !this.#stopping; tries += 1) {
        try {
          this.#slots[slot] = await startWorker({
            build: this.#build,
            env: this.#env,
            // Ignore the log of the Worker, because outages are expected. Read only the heap sizes.
            log: (line) => {
              const [, heap, left] = (slot === 0 && COLLECTION.exec(line)) || [];
              if (heap !== undefined) this.#heaps.set(heap, Number(left));
            },
          });
          return;
        } catch (error) {
          if (tries >= START_TRIES) throw error;
        }
      }
    });
    await this.#starting;
  }
}
