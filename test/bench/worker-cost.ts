import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { buildWorker } from '../support/build-worker.ts';
import type { WorkerBuild } from '../support/build-worker.ts';
import type { Bench, BenchResult } from './support/bench.ts';
import { interleave } from './support/rounds.ts';
import type { Variant } from './support/rounds.ts';
import { median, spreadText } from './support/stats.ts';
import { openMeasuredWorker } from './worker-cost/measured-worker.ts';
import type { MeasuredCall, Cost, MeasuredWorker } from './worker-cost/measured-worker.ts';

const EMPTY = 'empty Worker';
const MEASURED = 'jobs.enqueue: add and run';
const CONTROL = 'driver only: add and run';
const TEST_JOB = { type: 'leasehold.test', payload: {} };

interface Subject {
  readonly name: string;
  readonly entry: string;
  readonly calls: Readonly<Record<string, MeasuredCall>>;
}

const SUBJECTS: readonly Subject[] = [
  {
    name: 'fetch',
    entry: 'test/hosts/cloudflare/workers/fetch-only.ts',
    calls: {
      [EMPTY]: { path: '/empty' },
      'fetch only: add': { path: '/add' },
      'fetch only: add and run': { path: '/run' },
    },
  },
  {
    name: 'driver',
    entry: 'test/hosts/cloudflare/workers/driver-only.ts',
    calls: {
      'driver only: add': { path: '/add' },
      [CONTROL]: { path: '/run', runsJob: true },
    },
  },
  {
    name: 'app',
    entry: 'test/hosts/cloudflare/workers/small-app.ts',
    calls: {
      'jobs.enqueue: add': { path: '/add' },
      [MEASURED]: { path: '/run', runsJob: true },
    },
  },
  {
    name: 'service',
    entry: 'functions/service/cloudflare.ts',
    calls: {
      'HTTP API: add': {
        path: '/v1/jobs',
        body: { ...TEST_JOB, queue: 'elsewhere' },
      },
      'HTTP API: add and run': {
        path: '/v1/jobs',
        body: TEST_JOB,
        runsJob: true,
      },
    },
  },
];

export const workerCost: Bench<{ requests: number; warmUps: number; repeats: number }> = {
  name: 'worker-cost',
  summary: 'processor time of workerd to add a job, and to add and run one (Linux only)',
  full: { requests: 200, warmUps: 5, repeats: 9 },
  short: { requests: 30, warmUps: 1, repeats: 3 },
  run: async ({ server, progress }, { requests, ...rounds }) => {
    const workers: MeasuredWorker[] = [];
    const variants: Variant<Cost>[] = [];
    try {
      for (const subject of SUBJECTS) {
        const worker = await openMeasuredWorker(server, subject.name, await build(subject.entry));
        workers.push(worker);
        for (const [name, call] of Object.entries(subject.calls)) {
          variants.push({ name, measure: () => worker.measure(call, requests) });
        }
      }
      return report(await interleave(variants, { ...rounds, progress, what: 'workerd' }));
    } finally {
      for (const worker of workers) await worker.close();
    }
  },
};

async function build(entry: string): Promise<WorkerBuild> {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-bench-build-'));
  const built = await buildWorker(folder, entry).finally(() => rmSync(folder, { recursive: true }));
  // The controls have no timer.
  return { ...built, classes: built.classes.filter((name) => built.code.includes(name)) };
}

function report(costs: ReadonlyMap<string, readonly Cost[]>): BenchResult {
  const times = (name: string): number[] => (costs.get(name) ?? []).map(({ ms }) => ms);
  const aboveEmpty = (name: string): number => median(times(name)) - median(times(EMPTY));
  return {
    tables: [
      {
        title: 'Processor time of workerd per request, in milliseconds',
        columns: ['request', 'median (min–max)', 'above the empty Worker', 'statements'],
        rows: [...costs].map(([name, rounds]) => [
          name,
          spreadText(times(name), 2),
          aboveEmpty(name),
          median(rounds.map(({ statements }) => statements)),
        ]),
      },
    ],
    targets: [
      {
        name: `${MEASURED} ÷ driver only, both above the empty Worker`,
        measured: aboveEmpty(MEASURED) / aboveEmpty(CONTROL),
        bound: 1.4,
        kind: 'most',
        unit: '×',
      },
    ],
    notes: [
      'Two controls make only the calls that a job needs: one statement to add it, and a call of the Worker to itself with two more to run it.',
      '"fetch only" sends `select 1`. "driver only" sends the real statements with the driver of Neon, without time-outs, retries or wake-ups.',
      'The times include the kernel, the compiler, the durable objects, and the Workers that Miniflare puts around ours.',
      'Requests follow each other at once, so they share their calls of the durable objects. A single job after a pause costs more.',
    ],
  };
}
