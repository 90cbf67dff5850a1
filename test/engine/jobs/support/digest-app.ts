/** The app of docs/guides/digests.md, as the page prints it. */
import { stripTypeScriptTypes } from 'node:module';
import { runInThisContext } from 'node:vm';
import pg from 'pg';
import * as z from 'zod';

import { defineJob, defineLimit } from '../../../../functions/package/index.ts';
import type { Job } from '../../../../functions/package/index.ts';
import { leasehold } from '../../../../functions/package/node.ts';
import type { NodeJobs, NodeOptions } from '../../../../functions/package/node.ts';
import { readIfPresent } from '../../../../infra/generate/source-files.ts';
import { samplesOf } from '../../../repo/docs/support/pages.ts';
import { RecordingLog } from '../../../support/recording-log.ts';

export interface Mail {
  readonly userId: string;
  readonly bodies: string[];
  readonly key: string;
}

type UserJob = Job<string, { userId: string }, { userId: string }>;

interface DigestApp {
  readonly pool: pg.Pool;
  readonly jobs: NodeJobs;
  readonly sendDigest: UserJob;
  readonly requestDigest: UserJob;
  readonly addComment: (userId: string, body: string) => Promise<void>;
}

export function readSample(language: 'ts' | 'sql'): string {
  return (
    samplesOf({ text: readIfPresent('docs/guides/digests.md') ?? '' }, language)[0]?.text ?? ''
  );
}

export function loadDigestApp(
  url: string,
  send: (mail: Mail) => Promise<void>,
  sample = readSample('ts'),
): DigestApp {
  const names = {
    defineJob,
    defineLimit,
    pg,
    z,
    process: { env: { DATABASE_URL: url } },
    // The database's clock is paused, so a worker must not sit out a wait in real time.
    leasehold: (options: NodeOptions) =>
      leasehold({ ...options, suspendGrace: '0 s', logger: new RecordingLog() }),
    mailDigest: (userId: string, comments: { body: string }[], key: string) =>
      send({ userId, bodies: comments.map(({ body }) => body), key }),
  };
  const code = stripTypeScriptTypes(sample).replaceAll(/^import .*|^export /gm, '');
  const load = runInThisContext(
    `({ ${Object.keys(names).join()} }) => { ${code}; return { pool, jobs, sendDigest, requestDigest, addComment }; }`,
  ) as (given: object) => DigestApp;
  return load(names);
}
