import { setImmediate } from 'node:timers/promises';
import { expect, test } from 'vitest';

import { runAll } from '../../../functions/app/apps.ts';

test('an event for all apps fails only after the healthy ones have ended', async () => {
  const ended: string[] = [];
  const running = runAll(['down', 'healthy'], async (app) => {
    if (app === 'down') throw new Error('The database is down.');
    ended.push(await setImmediate(app));
  });
  await expect(running).rejects.toThrow('is down');
  expect(ended).toEqual(['healthy']);
});
