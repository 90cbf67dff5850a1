/** Runtimes read an abbreviation as some zone, but rarely as the one that its writer means. */
import { expect, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const { pool, select } = await useDatabase();
const report = defineJob({ type: 'report', run: () => undefined });
const upsert = (timeZone) =>
  leasehold({ database: pool, jobs: [report] }).schedules.upsert('daily', report, {
    cron: '0 9 * * *',
    timeZone,
  });

test.each([
  ['BST', 'Asia/Dhaka'],
  ['pst', 'America/Los_Angeles'],
  ['EST', 'America/Panama'],
])('a call cannot set %s, and is told that it would mean %s', async (zone, meaning) => {
  await expect(upsert(zone)).rejects.toThrow(`"${zone}" would mean ${meaning}`);
});

test.each(['Europe/London', 'Asia/Calcutta', 'Etc/GMT+5', 'UTC', 'GMT', 'CET', 'Japan', 'GB'])(
  'a call can set the IANA name %s',
  async (timeZone) => {
    expect(await upsert(timeZone)).toMatchObject({ timeZone });
  },
);

test('an abbreviation in a definition keeps its meaning, and a warning names the zone', async () => {
  const logger = new RecordingLog();
  const daily = defineJob({ type: 'daily', cron: '0 9 * * *', timeZone: 'BST', run: () => 1 });
  await leasehold({ database: pool, logger, jobs: [daily] }).runDue();
  const hours = `select to_char(next_slot_at at time zone 'UTC', 'HH24:MI') from leasehold.schedules`;
  expect(await select(hours)).toEqual(['03:00']);
  expect(JSON.stringify(logger.lines)).toMatch(/schedule_zone_abbreviated.*"means":"Asia\/Dhaka"/);
});
