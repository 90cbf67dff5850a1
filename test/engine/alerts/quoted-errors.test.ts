/** An alert is posted to a chat, and the receiver of our events chooses the text of its errors. */
import { expect, test } from 'vitest';

import { readAlert } from '../../../shared/alerts/alerts.ts';
import { readProblems } from '../../../shared/health/problems.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks } from '../../support/clock.ts';
import { append, relay } from '../outbox/support/outbox.ts';
import { scriptedPublisher } from '../outbox/support/scripted-publisher.ts';

const app = await useApp();
const { pool, sql } = app.database;

test.for([
  ['http_422', true],
  ['nats_10054', true],
  ['KafkaJSConnectionError:ECONNREFUSED', true],
  ['@all', false],
  ['<!here>', false],
  ['evil.example', false],
  ['no such customer', false],
  ['card_4111111111111111', false],
  ['4111-1111-1111-1111', false],
] as const)(
  'an alert never has the message of an error. It has the code %s: %s',
  async ([code, isShown]) => {
    const publisher = scriptedPublisher();
    publisher.script = () => ({ outcome: 'rejected', error: { code, message: 'Ada is unknown' } });
    await append(sql, { aggregateId: '1' });
    await relay(sql, publisher);
    await advanceAllClocks(pool, '5 min');
    const [alert] = await readAlerts();
    expect(alert?.message).toBe(
      '1 event is unpublished, the oldest for 5 min. At least one is quarantined until you replay or skip it.' +
        (isShown ? ` Last error: ${code}.` : ''),
    );
    expect(alert?.problems[0]?.errorCode).toBe(isShown ? code : undefined);
    expect(JSON.stringify(alert)).not.toContain('Ada');
  },
);

test('the error of a schedule is neither in the alert nor in its job', async () => {
  const report = await readProblems(sql);
  const problem = {
    kind: 'missed_schedule',
    severity: 'critical',
    queue: 'q',
    since: report.at,
    count: 1,
    schedule: 's',
    error: 'Ada is unknown',
  };
  await pool.query('select leasehold.record_alerts($1)', [{ ...report, problems: [problem] }]);
  expect((await readAlerts())[0]?.message).toContain('is failing: it cannot add its job.');
  const { rows } = await pool.query(
    'select payload from leasehold.jobs union all select problem from leasehold.alerts',
  );
  expect(JSON.stringify(rows)).not.toContain('Ada');
});

async function readAlerts() {
  await pool.query('select leasehold.record_alerts(leasehold.problems())');
  const { rows } = await pool.query<{ id: string; payload: unknown }>(
    'select id, payload from leasehold.jobs',
  );
  return await Promise.all(rows.map((job) => readAlert(job, app.deps())));
}
