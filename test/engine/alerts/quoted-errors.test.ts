/** An alert is posted to a chat, and the receiver of our events chooses the text of its errors. */
import fc from 'fast-check';
import { expect, test } from 'vitest';

import { readAlert } from '../../../shared/alerts/alerts.ts';
import { readProblems } from '../../../shared/health/problems.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks } from '../../support/clock.ts';
import { append, relay } from '../outbox/support/outbox.ts';
import { scriptedPublisher } from '../outbox/support/scripted-publisher.ts';

const app = await useApp();
const { pool, sql } = app.database;

test('whatever a receiver answers, the alert quotes no mention, markup or link', async () => {
  const parts = fc.constantFrom(
    '@all',
    '<!here>',
    'https://',
    'evil',
    '.',
    'com',
    '[a](b)',
    '*',
    '`',
    ' ',
  );
  const text = fc.string({ unit: parts, minLength: 3, maxLength: 6 });
  const publisher = scriptedPublisher();
  for (const [at, [code, message]] of fc.sample(fc.tuple(text, text), 8).entries()) {
    const error = { code: `x${code}`, message: `answer${at} ${message}` };
    publisher.script = () => ({ outcome: 'rejected', error });
    await append(sql, { aggregateId: String(at) });
    await relay(sql, publisher);
    await advanceAllClocks(pool, '5 min');
    const problems = (await readProblems(sql)).problems.map((found) => ({
      ...found,
      at: new Date().toISOString(),
    }));
    const payload = { status: 'firing', problems, outcomes: { done: null } };
    const alert = await readAlert({ id: 'alert', payload }, app.deps());
    expect(alert.message).toContain(`answer${at}`);
    expect(alert.message).not.toMatch(/[@<>[\]*`/]|[a-z]\.[a-z]/);
  }
});
