import type { Call } from './app.ts';

/**
 * A few jobs or events in some state, and calls that could meet there. Each call races with each other one, and with itself.
 *
 * @example
 * const scene: Scene = { given: [start('a')], calls: { complete: complete('a'), cancel: cancel('a') } };
 */
export interface Scene {
  /** The settings of the queue `q`. */
  readonly queue?: Readonly<Record<string, unknown>>;
  /** Leads to the state in which the races begin. */
  readonly given: readonly Call[];
  readonly calls: Readonly<Record<string, Call>>;
  /** Returns false for a pair that needn't race. */
  readonly races?: (paused: string, other: string) => boolean;
  /** Happens while the other call's transaction is open, and before the paused call begins. It must not need that one's locks. */
  readonly meanwhile?: readonly Call[];
  /** Happens right after the race, and before the drain. An error that it throws is a fault. */
  readonly atOnce?: Call;
  /** Each happens after a drain, and is followed by another one. An error that it throws is a fault. */
  readonly afterwards?: readonly Call[];
  /** A query whose rows are compared too, for state that the ends of the jobs don't show. */
  readonly compares?: string;
}

export type Scenes = Readonly<Record<string, Scene>>;
