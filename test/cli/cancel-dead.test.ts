/** The command line and the MCP tool both cancel through `POST /v1/jobs/cancel`. */
import { expect, test } from 'vitest';

import { callRow } from '../../shared/database/call-sql.ts';
import { useApp } from '../support/app.ts';
import { addJob, claimJob } from '../support/sql/lease-core.ts';
import { withCli } from '../support/with-cli.ts';

const cli = await withCli(await useApp());
const { sql } = cli.app.database;

test.for(['id', 'key'])('cancel ends a dead job by its %s, without --state', async (way) => {
  const id = await addJob(sql, { queue: 'orders', dedup_key: '17', max_attempts: 1 });
  const error = { code: 'no_stock', message: 'No stock.' };
  await callRow(sql, 'fail', { ...(await claimJob(sql, 'orders')), error });
  expect(await cli.client.api.getJob({ id })).toMatchObject({ state: 'dead' });
  const job = way === 'id' ? id : '{"queue":"orders","dedup_key":"17"}';
  expect(await cli.run(['cancel', job])).toMatchObject({ code: 0, out: 'Cancelled.\n' });
  expect(await cli.client.api.getJob({ id })).toMatchObject({ state: 'cancelled' });
});
