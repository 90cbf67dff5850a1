/**
 * Forces each interleaving of two calls of our routines, and compares how it ends with the serial orders
 * (docs/internals/testing.md#interleavings).
 *
 * - `scenes/`: the states, and the calls that race in them. `calls.ts` has their vocabulary, and `app.ts` the app behind it.
 * - `gaps.ts` finds the points where a routine can be paused. `explore.ts` chooses among them, and `race.ts` runs one race.
 * - `outcome.ts` runs the app until it rests, and `judge.ts` compares the outcome.
 * - `harmless.ts`, `unreached.ts` and `planted.ts`: the differences that we accept, the routines that need no scene, and faults that
 *   the proof must find.
 */
import { availableParallelism } from 'node:os';

import { readRoutines } from '../../../functions/platforms/node/migrations/routines.ts';
import type { Experiment, Lab } from '../experiment.ts';
import { inPlaces } from '../runner.ts';
import { explore } from './explore.ts';
import { getRoutine } from './gaps.ts';
import { findExcuse, HARMLESS } from './harmless.ts';
import type { Excuse } from './harmless.ts';
import { describeAnswers, describeOutcome } from './judge.ts';
import type { Difference } from './judge.ts';
import { PLANTED } from './planted.ts';
import { setScene } from './race.ts';
import type { Scene } from './scene.ts';
import { SCENES, SHORT_SCENES } from './scenes/index.ts';
import type { Side } from './side.ts';
import { openStage } from './stage.ts';
import type { Stage } from './stage.ts';
import { UNREACHED } from './unreached.ts';

const MAX_STAGES = 4;

export const interleavings: Experiment = {
  name: 'interleavings',
  summary: `two calls in ${SCENES.size} scenes, one paused before each of its statements: they must end as in a serial order; --scene a,b, --calls a,b, --routine a,b; --short: ${SHORT_SCENES.length} scenes`,
  run: async (lab) => {
    const { short, options, print } = lab;
    const selection = readSelection(lab);
    const isPart = ['scene', 'calls', 'routine'].some((option) => option in options);
    await using cleanup = new AsyncDisposableStack();
    const stages: Stage[] = [];
    while (stages.length < Math.min(availableParallelism(), MAX_STAGES, selection.scenes.length))
      stages.push(await openStage(cleanup));
    const schedule = inPlaces(stages);
    const startedAt = performance.now();
    const tally: Tally = { races: 0, reached: new Set(), excused: new Map() };

    const faults: string[] = [];
    await schedule(selection.scenes, async (name, stage) => {
      const own = { ...tally, races: 0 };
      const found = await raceScene(stage, name, selection, own);
      tally.races += own.races;
      if (own.races > 0) print(`  ${name}: ${own.races} races, ${found.length} failed`);
      for (const { summary, story } of found) {
        print(story);
        faults.push(summary);
      }
    });
    for (const [{ name }, races] of tally.excused) print(`  harmless in ${races} races: ${name}`);
    if (!isPart && !short) faults.push(...checkLists(lab, stages[0] as Stage, tally));

    await schedule(isPart ? [] : PLANTED, async ({ name, scene, calls, faults: edits }, stage) => {
      await stage.plant(edits);
      const unused: Tally = { races: 0, reached: new Set(), excused: new Map() };
      const [first] = await raceScene(stage, scene, { calls }, unused);
      if (first) print(`  planted: ${name}. Found: ${first.text.slice(0, 120)}`);
      else faults.push(`planted: ${name}, but the scene ${scene} did not show it`);
    });
    const seconds = Math.round((performance.now() - startedAt) / 1000);
    print(`  ${tally.races} races on Postgres ${stages[0]?.version} in ${seconds} s`);
    return faults;
  },
};

interface Selection {
  /** Only these calls race with each other. */
  readonly calls?: readonly string[] | undefined;
  /** Only the pairs that reach one of these routines race. */
  readonly routines?: readonly string[] | undefined;
}

interface Tally {
  races: number;
  /** The routines with a gap that a race has passed. */
  readonly reached: Set<string | undefined>;
  readonly excused: Map<Excuse, number>;
}

function readSelection({ options, short }: Lab): Selection & { scenes: readonly string[] } {
  const [named, calls, routines] = ['scene', 'calls', 'routine'].map((o) => options[o]?.split(','));
  const scenes = named ?? (short ? SHORT_SCENES : [...SCENES.keys()]);
  const unknown = scenes.find((name) => !SCENES.has(name));
  if (unknown) throw new Error(`There is no scene "${unknown}": ${[...SCENES.keys()].join(', ')}`);
  return { scenes, calls, routines: routines?.flatMap(withCallers) };
}

/** A call may pass through a routine without passing one of its gaps, so its callers count too. */
function withCallers(routine: string): string[] {
  const all = readRoutines();
  if (!all.has(routine)) throw new Error(`There is no routine "${routine}".`);
  const callers = [...all].filter(([, text]) => text.includes(`leasehold.${routine}(`));
  return callers.map(([name]) => name);
}

/** Races the pairs of a scene. Returns the first race with each difference that has no excuse. */
async function raceScene(stage: Stage, name: string, selection: Selection, tally: Tally) {
  const scene = SCENES.get(name) as Scene;
  const run = await setScene(stage, scene).catch((cause: unknown) => {
    throw new Error(`The scene ${name} cannot be set: ${String(cause)}`);
  });
  const { routines, calls: chosen } = selection;
  const calls = Object.entries(scene.calls).filter(([call]) => chosen?.includes(call) ?? true);
  const found = new Map<string, ReturnType<typeof describe>>();
  for (const [a, callA] of calls) {
    for (const [b, callB] of calls.filter(([other]) => scene.races?.(a, other) ?? true)) {
      const differences = await explore({
        calls: [callA, callB],
        hasMeanwhile: scene.meanwhile !== undefined,
        gaps: stage.gaps,
        run,
        isWanted: (gaps) =>
          !routines || gaps.some((gap) => routines.includes(getRoutine(gap) ?? '')),
        onRace: ({ A, B }) => {
          tally.races += 1;
          for (const gap of [...A.trace, ...B.trace]) tally.reached.add(getRoutine(gap));
        },
      });
      for (const difference of differences) {
        const excuse = findExcuse(name, [a, b], difference);
        const key = `${[a, b].toSorted().join()} ${difference.text.split(' / ').toSorted().join()}`;
        if (excuse) tally.excused.set(excuse, (tally.excused.get(excuse) ?? 0) + 1);
        else if (!found.has(key)) found.set(key, describe(stage, name, [a, b], difference));
      }
    }
  }
  return [...found.values()];
}

function describe(
  { gaps }: Stage,
  scene: string,
  [a, b]: readonly [string, string],
  { kind, text, race, orders }: Difference,
) {
  const again = `npm run prove -- interleavings --scene ${scene} --calls ${[...new Set([a, b])].join()}`;
  const toPause = (call: string, { pausedAt = '' }: Side): string[] => {
    const statement = gaps.get(pausedAt)?.statement;
    const where = statement ? `at ${pausedAt}: ${statement}` : pausedAt;
    return pausedAt ? [`    ${call} was paused ${where}`] : [];
  };
  const { moves, isImpatient } = race.plan;
  const labels = ['the race', `${a}, then ${b}`, `${b}, then ${a}`];
  const ends = [race, ...orders.slice(0, 2)].map(
    (one, at) => `    ${labels[at]}: ${describeAnswers(one)} → ${describeOutcome(one.outcome)}`,
  );
  const story = [
    `  ${scene}: ${a} / ${b}: ${kind}: ${text}`,
    `    ${moves[0] === 'A' ? a : b} began first${isImpatient ? ', and a short lock_timeout fired' : ''}`,
    ...toPause(a, race.A),
    ...toPause(b, race.B),
    ...ends,
    `    again: ${again}`,
  ].join('\n');
  return { text, story, summary: `${scene}: ${a} / ${b}: ${text} (again: ${again})` };
}

/** After all scenes: each routine is reached or has a reason, and no reason or excuse has outlived its cause. */
function checkLists({ print }: Lab, { gaps }: Stage, { reached, excused }: Tally): string[] {
  const routines = [...new Set([...gaps.keys()].flatMap((gap) => getRoutine(gap) ?? []))];
  const missed = routines.filter((routine) => !reached.has(routine)).toSorted();
  print(`  ${routines.length - missed.length} of ${routines.length} routines with gaps were raced`);
  print(`  no scene reaches: ${missed.join(' ')}`);
  const listed = UNREACHED.flatMap((entry) => entry.routines);
  return [
    ...missed
      .filter((routine) => !listed.includes(routine))
      .map((routine) => `no scene reaches ${routine}: add one, or a reason in unreached.ts`),
    ...listed
      .filter((routine) => !missed.includes(routine))
      .map((routine) => `${routine} is reached or gone: remove it from unreached.ts`),
    ...HARMLESS.filter((excuse) => !excused.has(excuse)).map(
      ({ name }) => `no race showed that ${name}: remove it from harmless.ts`,
    ),
  ];
}
