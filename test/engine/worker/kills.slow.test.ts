/** A job that kills its process, in real processes. `recovered-jobs.test.ts` has the rules that protect the other jobs. */
import { spawn } from 'node:child_process';
import { expect, onTestFinished, test } from 'vitest';

import { enqueueBatch } from '../../../shared/jobs/enqueue.ts';
import { newJob } from '../../support/sql/lease-core.ts';
import { advanceClock, useRealDate } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';

useRealDate();
const db = await useDatabase();
const { pool, sql, pgUrl: url } = db;

test.each(['slow', 'empty', 'batched'])(
  'among 300 %s jobs with two attempts, only the one that kills its process dies',
  async (kind) => {
    const names = Array.from({ length: 300 }, (_, i) => (i === 292 ? 'killer' : 'bystander'));
    // Empty jobs are prefetched. The killer comes late, so that fresh jobs don't fill the slots when it runs again.
    const jobs = names.map((payload) =>
      newJob({ queue: 'task', type: 'task', payload, max_attempts: 2 }),
    );
    await enqueueBatch(sql, { jobs, actor: 'test' });
    const startProcess = () =>
      spawn(process.execPath, [
        `${import.meta.dirname}/support/killed-worker.ts`,
        `${url}?application_name=killed`,
        kind,
      ]);
    const killed: unknown[] = [];
    for (let attempt = 1; attempt <= 2; attempt += 1) {
      const child = startProcess();
      onTestFinished(() => void child.kill('SIGKILL'));
      await expect.poll(() => child.signalCode, POLL).toBe('SIGKILL');
      killed.push(child.pid);
      // A claim of a killed process can still commit, until its connection has ended.
      await expect.poll(async () => (await pool.query(CONNECTIONS)).rowCount, POLL).toBe(0);
      await advanceClock(pool, '10 min');
    }
    const survivor = startProcess();
    onTestFinished(() => void survivor.kill('SIGKILL'));
    const left = async () => {
      const { rows } = await pool.query<{ name: string; lane: number }>(
        `select j.payload as name, s.lane from leasehold.job_state s join leasehold.jobs j on j.id = s.job_id`,
      );
      return rows.every(({ lane }) => lane === 8) ? rows.map(({ name }) => name) : undefined;
    };
    await expect.poll(left, POLL).toBeDefined();
    expect(await left()).toEqual(['killer']);
    const { rows } = await pool.query(
      `select from leasehold.job_events e join leasehold.jobs j on j.id = e.job_id
       where e.type = 'lease_expired' and j.payload = '"bystander"' and e.details ->> 'owner' ~ $1`,
      [ownerOf(killed)],
    );
    expect(rows.length).toBeGreaterThan(0);
  },
  120_000,
);

const POLL = { timeout: 30_000, interval: 50 };
const ownerOf = (pids: readonly unknown[]): string => `/(${pids.join('|') || 'none'})\\M`;
const CONNECTIONS = `select from pg_stat_activity where datname = current_database() and application_name = 'killed'`;
