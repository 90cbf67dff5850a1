import { cpSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';

import { ROOT } from '../../../../infra/dev/state-folder.ts';
import { createApp } from '../../package/support/app.ts';
import type { App } from '../../package/support/app.ts';
import { testServer } from '../../../support/server.ts';

export interface Example {
  readonly app: App;
  /** A database with the app's own tables, and without those of Leasehold. */
  readonly databaseUrl: string;
  query(text: string): Promise<readonly Record<string, unknown>[]>;
  close(): Promise<void>;
}

const { url: SERVER } = await testServer();
let serial = 0;

/**
 * Copies a folder of docs/examples to an empty place, and installs the packed package there with what the example needs.
 *
 * @param more npm packages to install besides
 */
export async function openExample(name: string, more: readonly string[] = []): Promise<Example> {
  const source = join(ROOT, 'docs/examples', name);
  const manifest = readdirSync(source).includes('package.json')
    ? (JSON.parse(readFileSync(join(source, 'package.json'), 'utf8')) as Manifest)
    : {};
  const packages = Object.entries({ ...manifest.dependencies, ...manifest.devDependencies })
    .filter(([dependency]) => dependency !== 'leasehold')
    .map(([dependency, range]) => `${dependency}@${range}`);
  const app = await createApp({}, [...packages, ...more]);
  const { scripts = {} } = manifest;
  const own = JSON.parse(readFileSync(join(app.folder, 'package.json'), 'utf8')) as object;
  cpSync(source, app.folder, { recursive: true });
  app.write({ 'package.json': JSON.stringify({ ...own, scripts }) });

  serial += 1;
  const database = `example_${process.pid}_${serial}`;
  const admin = new pg.Client({ connectionString: `${SERVER}/postgres` });
  await admin.connect();
  await admin.query(`create database ${database}`);
  const databaseUrl = `${SERVER}/${database}`;
  const client = new pg.Client({ connectionString: databaseUrl });
  await client.connect();
  await client.query('create table users (email text primary key)');
  return {
    app,
    databaseUrl,
    query: async (text) => (await client.query<Record<string, unknown>>(text)).rows,
    close: async () => {
      await client.end();
      await admin.query(`drop database ${database} with (force)`);
      await admin.end();
      app.remove();
    },
  };
}

interface Manifest {
  readonly scripts?: Readonly<Record<string, string>>;
  readonly dependencies?: Readonly<Record<string, string>>;
  readonly devDependencies?: Readonly<Record<string, string>>;
}
