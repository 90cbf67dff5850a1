import type { HistoryRule } from '../history/report.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';

/** The queues of the simulated deployment, with their settings. */
export const QUEUES = {
  plain: { lease_seconds: 1 },
  keyed: { lease_seconds: 1 },
  loose: { lease_seconds: 2, key_after_death: 'continue', key_concurrency: 2 },
  narrow: { lease_seconds: 1, concurrency: 2, rate_limit_units: 20, rate_limit_per_ms: 1000 },
} as const;
export const QUEUE_NAMES = ['plain', 'keyed', 'loose', 'narrow'] as const;
export type QueueName = (typeof QUEUE_NAMES)[number];
/** Settings of every queue. The times are short, so that much happens in a few simulated seconds. */
export const COMMON = {
  max_attempts: 4,
  max_errors: 2,
  backoff_initial_ms: 100,
  backoff_max_ms: 1000,
  timeout_seconds: 8,
};

const JOBS = 40;
/** Fewer, because each needs several attempts. */
const JOBS_WITH_STEPS = 25;
/** In every third seed, the jobs have steps. */
export const STEPS_EVERY = 3;

/** An event in the broker. */
export interface BrokerMessage {
  readonly id: string;
  readonly aggregate: string;
  readonly version: number;
}

/** What can go wrong in a run, and how often. The seed decides. */
export interface Weather {
  /**
   * Queues that get jobs, and the number of keys that they share. With few queues and keys, jobs often wait for each
   * other.
   */
  readonly queues: readonly QueueName[];
  readonly keys: number;
  readonly workers: number;
  /** After this many steps, all processes are killed. */
  readonly mostSteps: number;
  /** Shares of the calls: the request gets lost; the answer gets lost; the answer is slow. */
  readonly lostBefore: number;
  readonly lostAfter: number;
  readonly slow: number;
  /** Chance per step that a commit waits for another step. */
  readonly heldCommits: number;
  /** Share of the transactions of producers that stay open much longer. */
  readonly lateCommits: number;
  /**
   * Chances per step: a process is killed; one connection is cut; all connections are cut, as when the database
   * restarts.
   */
  readonly kills: number;
  readonly resets: number;
  readonly restarts: number;
  /** Chance per step that the clock of an actor's machine is set to another time. */
  readonly clockSteps: number;
  /** Chance per step that the time jumps, by up to more than a lease. */
  readonly leaps: number;
  /** Shares of the pokes that get lost, or arrive twice. */
  readonly lostHints: number;
  readonly doubledHints: number;
  /** Number of people who take jobs. With 0, no queue escalates and no worker asks a person. */
  readonly people: number;
  /** Queues that escalate, with the number of failures after which they do. */
  readonly escalateAfter: ReadonlyMap<QueueName, number>;
  /** Whether dead rows pile up behind old snapshots, as after days of work. */
  readonly deadEntries: boolean;
  /** Whether the jobs have steps, and wait for signals, children and people. */
  readonly hasSteps: boolean;
  /** Whether jobs have unique keys, are debounced and expire. */
  readonly hasKeyOptions: boolean;
}

/** @param aside separate random numbers for the settings of people */
export function weatherOf(random: SeededRandom, aside: SeededRandom, hasSteps: boolean): Weather {
  const rough = random.pick([0.3, 1, 1, 2]);
  const queues = QUEUE_NAMES.filter(() => random.chance(0.5));
  return {
    queues: queues.length > 0 ? queues : [random.pick(QUEUE_NAMES)],
    keys: random.between(1, 3),
    workers: random.between(3, 6),
    mostSteps: random.between(900, 2500),
    lostBefore: 0.03 * rough,
    lostAfter: 0.04 * rough,
    slow: 0.04 * rough,
    heldCommits: random.pick([0.2, 0.5, 0.7]),
    lateCommits: random.pick([0.1, 0.5]),
    kills: 0.003 * rough,
    resets: 0.003 * rough,
    restarts: random.chance(0.25) ? 0.0015 : 0,
    clockSteps: 0.004 * rough,
    leaps: random.pick([0, 0.003, 0.006, 0.012]),
    lostHints: random.pick([0.1, 0.3, 1]),
    doubledHints: 0.2,
    ...peopleOf(aside, hasSteps),
    hasSteps,
    hasKeyOptions: aside.chance(0.4),
    deadEntries: random.chance(0.5),
  };
}

function peopleOf(
  random: SeededRandom,
  hasSteps: boolean,
): Pick<Weather, 'people' | 'escalateAfter'> {
  if (random.chance(0.5) && !hasSteps) return { people: 0, escalateAfter: new Map() };
  const escalating = QUEUE_NAMES.filter(() => random.chance(hasSteps ? 0.3 : 0.7));
  return {
    people: random.between(1, 3),
    escalateAfter: new Map(escalating.map((queue) => [queue, random.between(1, 3)])),
  };
}

export const CALM: Weather = {
  queues: QUEUE_NAMES,
  keys: 1,
  workers: 1,
  mostSteps: 0,
  lostBefore: 0,
  lostAfter: 0,
  slow: 0,
  heldCommits: 0,
  lateCommits: 0,
  kills: 0,
  resets: 0,
  restarts: 0,
  clockSteps: 0,
  leaps: 0,
  lostHints: 1,
  doubledHints: 0,
  people: 0,
  escalateAfter: new Map(),
  deadEntries: false,
  hasSteps: false,
  hasKeyOptions: false,
};

/** Counts of what happened. Tests use them to see whether a run covered enough. */
export interface Tally {
  steps: number;
  accepted: number;
  lostAnswers: number;
  kills: number;
  resets: number;
  restarts: number;
  leaps: number;
  /** Statements that waited for another transaction. */
  waits: number;
  retries: number;
  /** Calls that were answered with `lease_lost`. */
  leasesLost: number;
  hintsLost: number;
  oldSnapshots: number;
}

/** What the actors of one run share: the seed's random numbers, the time, the pokes and the outside world. */
export class World {
  readonly random: SeededRandom;
  weather: Weather;
  /** Whether jobs have an `onDead`: in every seventh seed. */
  readonly hasOnDead: boolean;
  /** Whether reapers race for expired leases: in every tenth seed. In the others, claims find most of them. */
  readonly hasReapers: boolean;
  /** Whether each queue begins with a backlog that is twenty minutes old, so that aging matters: in every twentieth seed. */
  readonly hasOldBacklog: boolean;
  /** Jobs that the producers still have to add, all together. */
  jobsToAdd: number;
  /** The clock of the database, in milliseconds since 1970. */
  now = 0;
  #notYetInDatabase = 0;
  /** Ids of the jobs that the queue has accepted. */
  readonly accepted = new Set<string>();
  /** Pokes that have not arrived yet. */
  readonly hints: QueueName[] = [];
  /** All messages that relays have published, in order of arrival. An event may be in it more than once. */
  readonly broker: BrokerMessage[] = [];
  /** Jobs whose charge has reached the outside world. */
  readonly outside = new Set<string>();
  /** Jobs that are about to wait for a signal. */
  readonly toSignal: { readonly job_id: string; readonly queue: QueueName }[] = [];
  readonly broken: { readonly rule: HistoryRule; readonly text: string }[] = [];
  readonly waitedMs = new Map<string, number>();
  readonly errors: string[] = [];
  readonly tally: Tally = {
    steps: 0,
    accepted: 0,
    lostAnswers: 0,
    kills: 0,
    resets: 0,
    restarts: 0,
    leaps: 0,
    waits: 0,
    retries: 0,
    leasesLost: 0,
    hintsLost: 0,
    oldSnapshots: 0,
  };
  readonly #log: string[] = [];

  constructor(seed: number) {
    this.random = new SeededRandom(seed);
    this.weather = weatherOf(this.random, new SeededRandom(~seed), seed % STEPS_EVERY === 0);
    this.hasOnDead = seed % 7 === 0;
    this.hasReapers = seed % 10 === 9;
    this.hasOldBacklog = seed % 20 === 10;
    this.jobsToAdd = this.weather.hasSteps ? JOBS_WITH_STEPS : JOBS;
  }

  /** Moves the clock. The database gets the new time when the next transaction begins or ends. */
  letPass(milliseconds: number): void {
    this.now += milliseconds;
    this.#notYetInDatabase += milliseconds;
  }

  passed(): number {
    const milliseconds = this.#notYetInDatabase;
    this.#notYetInDatabase = 0;
    return milliseconds;
  }

  uuid(random: SeededRandom): string {
    return random.uuidv7(this.now);
  }

  /** Sends a poke after a commit. It may get lost, or arrive twice. */
  hint(queue: QueueName, random: SeededRandom): void {
    if (random.chance(this.weather.lostHints)) {
      this.tally.hintsLost += 1;
      return;
    }
    this.hints.push(queue);
    if (random.chance(this.weather.doubledHints)) this.hints.push(queue);
  }

  accept(id: string): void {
    this.accepted.add(id);
    this.tally.accepted = this.accepted.size;
  }

  /** Records how long a report waited for the row of its job. */
  waited(job: string, milliseconds: number): void {
    if (milliseconds > (this.waitedMs.get(job) ?? 0)) this.waitedMs.set(job, milliseconds);
  }

  /** Records an error that no caller should ever see. */
  fail(actor: string, error: unknown): void {
    const text = error instanceof Error ? error.message : String(error);
    this.errors.push(text);
    this.note(actor, `fails: ${text}`);
  }

  /** Records a broken rule that only an actor can see. */
  breaks(rule: HistoryRule, text: string): void {
    this.broken.push({ rule, text });
  }

  /** Adds a line to the log. The same seed writes the same lines. */
  note(actor: string, what: string): void {
    this.#log.push(`${String(this.tally.steps).padStart(5)}  ${actor}: ${what}`);
  }

  get log(): readonly string[] {
    return this.#log;
  }
}
