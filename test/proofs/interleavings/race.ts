/** Runs two calls against each other according to a plan, from the start of a scene to its outcome. */
import { App, createMemory } from './app.ts';
import type { Call, Memory } from './app.ts';
import { createDrainer } from './outcome.ts';
import type { Drained } from './outcome.ts';
import type { Scene } from './scene.ts';
import { getPid, Side } from './side.ts';
import type { Shared, Stop } from './side.ts';
import type { Stage } from './stage.ts';

/**
 * One move in a race. `A` lets that side go on until it is paused, blocked or done, and `a` lets it run one transaction. `m` runs the
 * scene's `meanwhile`.
 */
export type Move = 'A' | 'B' | 'a' | 'b' | 'm';

export interface Plan {
  /** After these moves, both sides run to their ends. */
  readonly moves: readonly Move[];
  readonly stops?: { readonly A?: Stop; readonly B?: Stop };
  readonly isImpatient?: boolean;
}

export interface Race extends Drained {
  readonly plan: Plan;
  readonly A: Side;
  readonly B: Side;
  /** When the scene's `meanwhile` ran, as a count of moments. */
  readonly meanwhileAt: number | undefined;
}

export type RunRace = (calls: readonly [A: Call, B: Call], plan: Plan) => Promise<Race>;

/** Brings the stage into a scene's first state, and returns a function that runs a race from there. */
export async function setScene(stage: Stage, scene: Scene): Promise<RunRace> {
  await stage.restore('empty');
  const first = createMemory();
  const app = new App(stage, first);
  await app.declare(scene.queue);
  for (const call of scene.given) await call(app);
  first.isRacing = true;
  await stage.save();
  const drain = createDrainer(stage, scene);
  return async (calls, plan) => {
    await stage.restore('scene');
    const memory = structuredClone(first);
    const played = await play(stage, scene, memory, calls, plan);
    return { ...played, plan, ...(await drain(memory, `${hasStoodStill(plan, played)}`)) };
  };
}

async function play(
  stage: Stage,
  scene: Scene,
  memory: Memory,
  calls: readonly [Call, Call],
  { moves, stops = {}, isImpatient = false }: Plan,
) {
  const { admin, clients } = stage;
  const [one, other] = clients.map((client) => `pg_advisory_lock(1, ${getPid(client)})`);
  if (stops.A ?? stops.B) await admin.query(`select pg_advisory_unlock_all(), ${one}, ${other}`);
  const shared: Shared = { admin, memory, isImpatient, moments: 0, onChange: () => undefined };
  const A = new Side(clients[0], shared, calls[0], stops.A);
  const B = new Side(clients[1], shared, calls[1], stops.B);
  let meanwhileAt: number | undefined;

  const advance = async (side: Side, transactions = Infinity): Promise<void> => {
    const rival = side === A ? B : A;
    await Side.settle([A, B]);
    if (side.state === 'paused') await side.resume(rival);
    else if (side.state === 'giving way' && !isInTransaction(rival)) side.start();
    for (let left = transactions; ; left -= 1) {
      await Side.settle([A, B]);
      if (side.state !== 'ready' || left === 0) return;
      side.start();
    }
  };
  for (const move of moves) {
    if (move === 'm') {
      meanwhileAt = shared.moments += 1;
      for (const call of scene.meanwhile ?? []) await call(new App(stage, memory));
    } else await advance(/a/i.test(move) ? A : B, /[ab]/.test(move) ? 1 : Infinity);
  }
  while (A.state !== 'done' || B.state !== 'done') for (const side of [A, B]) await advance(side);
  return { A, B, meanwhileAt };
}

/** Returns true if one side stood still in its commit for so long that the other may have stopped waiting for it. */
export function hasStoodStill({ isImpatient }: Plan, { A, B }: Pick<Race, 'A' | 'B'>): boolean {
  return isImpatient === true && (A.wasPausedInCommit || B.wasPausedInCommit);
}

function isInTransaction({ state }: Side): boolean {
  return state === 'paused' || state === 'blocked';
}
