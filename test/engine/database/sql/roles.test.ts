import { describe, expect, onTestFinished, test } from 'vitest';

import type { Query } from '../../../../infra/cli/doctor/database.ts';
import { checkRoles } from '../../../../infra/cli/doctor/schema.ts';
import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import { userWith } from '../../../support/database.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';
import { callStep } from '../../../support/sql/step-calls.ts';

const db = await useDatabase({ changesSchema: true });

/** Runs statements as this role. */
async function runAs<Result>(
  role: string,
  run: (
    query: (text: string, values?: unknown[]) => Promise<Record<string, unknown>[]>,
  ) => Promise<Result>,
): Promise<Result> {
  const client = await db.pool.connect();
  try {
    await client.query(`set session authorization ${await userWith(db.pool, role)}`);
    return await run(
      async (text, values) => (await client.query(text, values)).rows as Record<string, unknown>[],
    );
  } finally {
    await client.query('reset session authorization');
    client.release();
  }
}

describe('roles', () => {
  test('a producer can commit the first job of a queue', async () => {
    await runAs('producer', async (query) => {
      const [row] = await query(
        `select outcome, job_id from leasehold.enqueue(leasehold.new_job_id(), 'roles', 't', '1')`,
      );
      expect(row).toMatchObject({ outcome: 'created' });
    });
  });

  test('a worker cannot answer a question in the name of the person who has it', async () => {
    await addJob(db.sql, { queue: 'refunds' });
    const parent = await claimJob(db.sql, 'refunds', 'w');
    await callStep(db.sql, parent, 'wait', 'approve', 'question', null, { question: 'Refund?' });
    const { rows } = await db.pool.query<{ job_id: string; fencing_token: string }>(
      `select * from leasehold.claim_as_person('maria', gen_random_uuid(), '["refunds"]')`,
    );
    const lease = [rows[0]?.job_id, 'maria', rows[0]?.fencing_token];
    const answer = (routine: string) =>
      `select outcome from leasehold.${routine}($1, $2, $3, '"refund"')`;
    await runAs('worker', async (query) => {
      expect(await query(answer('complete'), lease)).toEqual([{ outcome: 'lease_lost' }]);
      await expect(query(answer('complete_as_person'), lease)).rejects.toMatchObject({
        code: '42501',
      });
    });
    await runAs('operator', async (query) => {
      expect(await query(answer('complete_as_person'), lease)).toEqual([{ outcome: 'succeeded' }]);
    });
  });

  test('a worker can end a step only under its lease, not as a person', async () => {
    const jobId = await addJob(db.sql, { queue: 'charges' });
    const lease = await claimJob(db.sql, 'charges', 'w');
    await callStep(db.sql, lease, 'save_step', 'charge', 'begun');
    await callRow(db.sql, 'snooze', { ...lease, delay_ms: 60_000 });
    await runAs('worker', async (query) => {
      for (const [owner, token] of [
        ['maria', null],
        ['w', null],
        ['w', lease.fencing_token],
        [null, null],
      ]) {
        expect(
          await query(`select outcome from leasehold.save_step($1, $2, $3, 'charge', 'done')`, [
            jobId,
            owner,
            token,
          ]),
        ).toEqual([{ outcome: 'lease_lost' }]);
      }
    });
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.steps,
    ).toMatchObject([{ state: 'uncertain' }]);
  });
});

describe('leasehold.grant_role and revoke_role', () => {
  const rows = async (text: string) => (await db.pool.query<object>(text)).rows;
  const schemaRights = (user: string) =>
    db.select(
      `select a.privilege_type from pg_namespace n, aclexplode(n.nspacl) a
       where n.nspname = 'leasehold' and a.grantee = $1::regrole order by 1`,
      user,
    );

  test('a revoke leaves what another role gives, and the last one leaves nothing', async () => {
    const other = await userWith(db.pool, 'producer');
    const user = await userWith(db.pool, 'worker', 'operator');
    await rows(`select leasehold.revoke_role('worker', '${user}')`);
    expect(
      await rows(`select proname from pg_proc
      where proname in ('claim', 'heartbeat') and has_function_privilege('${user}', oid, 'execute')`),
    ).toEqual([{ proname: 'heartbeat' }]);
    await rows(`select leasehold.revoke_role('operator', '${user}'); drop role ${user}`);
    expect(await schemaRights(other)).toEqual(['USAGE']);
  });

  test('a role opens the schema to a user that could only create in it', async () => {
    const user = await userWith(db.pool);
    onTestFinished(async () => {
      await rows(`drop owned by ${user}`);
    });
    await rows(`grant create on schema leasehold to ${user}`);
    await rows(`select leasehold.grant_role('producer', '${user}')`);
    expect(await schemaRights(user)).toEqual(['CREATE', 'USAGE']);
  });

  test('a user with default privileges cannot create in the schema, and gets no role of another user', async () => {
    await userWith(db.pool, 'producer');
    const user = await userWith(db.pool);
    onTestFinished(async () => {
      await rows(`drop owned by ${user}`);
    });
    await rows(`alter default privileges grant all on schemas to ${user};
      grant all on schema leasehold to ${user};
      select leasehold.grant_role('signaler', '${user}')`);
    expect(await schemaRights(user)).toEqual(['USAGE']);
    const roles = 'select role from leasehold.role_holders() where grantee = $1::regrole';
    expect(await db.select(roles, user)).toEqual(['signaler']);
  });

  test('an unknown role or user is refused', async () => {
    await expect(rows(`select leasehold.grant_role('admin', current_user)`)).rejects.toThrow(
      'must be one of producer, ',
    );
    await expect(rows(`select leasehold.grant_role('reader', 'public')`)).rejects.toThrow(
      'Create it first',
    );
  });

  test(
    'the doctor lists who has which rights, also through a group',
    { tags: 'slow' },
    async () => {
      const [group, member, stranger] = [
        await userWith(db.pool, 'producer'),
        await userWith(db.pool, 'reader'),
        await userWith(db.pool),
      ];
      await rows(`grant ${group}, pg_read_all_data to ${member}`);
      const findings = await checkRoles(rows as Query);
      expect(findings.map(({ status }) => status)).toEqual(['ok', 'ok', 'ok']);
      expect(findings[0]?.found).toContain(
        `${member} (producer through ${group}, reader, pg_read_all_data)`,
      );
      expect(findings[0]?.found).not.toContain(stranger);
    },
  );

  test('the doctor says how to keep the other users of the server out', async () => {
    const found = async () => (await checkRoles(rows as Query))[1]?.found ?? '';
    const [cure = ''] = /revoke connect .* from public/.exec(await found()) ?? [];
    expect(cure).not.toBe('');
    await rows(cure);
    expect(await found()).not.toContain('connect');
  });
});
