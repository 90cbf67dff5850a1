import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestProject } from 'vitest/node';

import { buildWorker, TUNED_SERVICE } from './build-worker.ts';
import type { WorkerBuild } from './build-worker.ts';

declare module 'vitest' {
  interface ProvidedContext {
    /** The Worker as it is deployed. */
    worker: WorkerBuild;
    /** The same, with the options that a test passes in `TUNING`. */
    tunedWorker: WorkerBuild;
  }
}

/** Builds the Worker in the same way as `wrangler deploy`. */
export default async function setup(project: TestProject): Promise<void> {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-build-'));
  try {
    project.provide('worker', await buildWorker(folder));
    project.provide('tunedWorker', await buildWorker(folder, TUNED_SERVICE));
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}
