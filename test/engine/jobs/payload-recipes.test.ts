/** Runs the samples of the guides on encryption and large payloads, on a real database. */
import { stripTypeScriptTypes } from 'node:module';
import { runInThisContext } from 'node:vm';
import { CompactEncrypt, compactDecrypt } from 'jose';
import { expect, test, vi } from 'vitest';
import * as z from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeJobs } from '../../../functions/package/node.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { samplesOf } from '../../repo/docs/support/pages.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';

interface Recipe {
  readonly jobs: NodeJobs;
  readonly submit: (...args: unknown[]) => Promise<{ id: string }>;
}

const app = await useApp();

/** `job` and `submit` are names that the page defines, and `given` has the names that it expects from the app. */
function loadRecipe(page: string, job: string, submit: string, given: object): Recipe {
  const code = samplesOf({ text: readIfPresent(`docs/guides/${page}.md`) ?? '' }, 'ts')
    .map(({ text }) => stripTypeScriptTypes(text).replaceAll(/^import .*|^export /gm, ''))
    .join('');
  const options = { ...NO_GRACE, database: app.database.pool, logger: app.log };
  const names = { ...given, defineJob, leasehold, options, z };
  const load = runInThisContext(`({ ${Object.keys(names).join(', ')} }) => {
    ${code}
    const jobs = leasehold({ ...options, jobs: [${job}] });
    return { jobs, submit: ${submit} };
  }`) as (names: object) => Recipe;
  return load(names);
}

async function dumpTables(): Promise<string> {
  const { rows } = await app.database.pool.query<{ dump: string }>(
    `select query_to_xml(format('select t::text from leasehold.%I t', tablename), false, false, '') as dump
    from pg_tables where schemaname = 'leasehold'`,
  );
  return rows.map(({ dump }) => dump).join('');
}

test('an encrypted letter survives a new key and a retry, and no table has its text', async () => {
  const env = { JOB_KEY_1: btoa('1'.repeat(32)) };
  const send = vi.fn<() => Promise<void>>().mockRejectedValueOnce(new Error('Busy.'));
  const { jobs, submit } = loadRecipe('encryption', 'translateLetter', 'submitLetter', {
    CompactEncrypt,
    compactDecrypt,
    process: { env },
    mailer: { send },
    translate: (text: string) => text.toUpperCase(),
  });

  await submit('ada@example.com', 'my diagnosis');
  Object.assign(env, { JOB_KEY_2: btoa('2'.repeat(32)), CURRENT_JOB_KEY: '2' });
  await jobs.runDue();
  const duringRetry = await dumpTables();
  // The translation was encrypted with the new key, so the retry doesn't need the old key.
  env.JOB_KEY_1 = '';
  await advanceAllClocks(app.database.pool, '61 s');
  await jobs.runDue();

  expect(send).toHaveBeenCalledTimes(2);
  expect(send).toHaveBeenLastCalledWith('ada@example.com', 'MY DIAGNOSIS');
  const dump = duringRetry + (await dumpTables());
  expect(dump).toContain('ada@example.com');
  expect(dump).not.toMatch(/my diagnosis/i);
});

test('a document of 5 MB leaves one PDF and no upload, even if the store loses responses', async () => {
  const sizes = new Map<string, number>();
  const toLose = new Set(['put pdfs', 'delete uploads']);
  const respond = (verb: string, key: string) => {
    if (toLose.delete(`${verb} ${key.split('/')[0]}`)) throw new Error('No response.');
  };
  const { jobs, submit } = loadRecipe('large-payloads', 'convertDocument', 'submitDocument', {
    convertToPdf: (document: Uint8Array) => document.subarray(1),
    blobs: {
      get: (key: string) => new Uint8Array(sizes.get(key) ?? 0),
      put: (key: string, data: Uint8Array) => {
        sizes.set(key, data.length);
        respond('put', key);
      },
      delete: (key: string) => {
        sizes.delete(key);
        respond('delete', key);
      },
    },
  });

  const { id } = await submit(new Uint8Array(5_000_000));
  for (let attempt = 1; attempt <= 3; attempt++) {
    await jobs.runDue();
    await advanceAllClocks(app.database.pool, '61 s');
  }

  expect([...toLose]).toEqual([]);
  expect([...sizes.values()]).toEqual([4_999_999]);
  const [pdfKey] = sizes.keys();
  expect(await jobs.get(id)).toMatchObject({ state: 'succeeded', result: { pdfKey } });
});
