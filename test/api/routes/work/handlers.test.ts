import { describe, expect, test } from 'vitest';

import { csvReport } from '../../../../docs/examples/csv-report/csv-report.ts';
import { useApp } from '../../../support/app.ts';
import type { Answer } from '../../../support/app.ts';

const app = await useApp({ jobs: [csvReport] });

async function run(
  queue: string,
  type: string,
  payload: unknown,
): Promise<{ work: Answer['body']; job: Answer['body'] }> {
  const enqueued = await app.call('POST', '/v1/jobs', { body: { queue, type, payload } });
  expect(enqueued.status).toBe(201);
  const work = await app.call('POST', '/v1/work', { body: { queue } });
  const job = await app.call('GET', `/v1/jobs/${enqueued.body['id'] as string}`);
  return { work: work.body, job: job.body };
}

describe('report.csv', () => {
  test('writes rows of any shape', async () => {
    const rows = [
      { id: 1, user: { login: 'ada' }, note: 'a "quoted", note' },
      { id: 2, user: { login: '=HYPERLINK("http://evil")' }, labels: ['x'] },
    ];
    const { job } = await run('reports', 'report.csv', { title: 'Two', rows });
    expect(job['result']).toEqual({
      title: 'Two',
      rows: 2,
      columns: 4,
      csv:
        'id,note,user.login,labels\r\n' +
        '1,"a ""quoted"", note",ada,\r\n' +
        `2,,"'=HYPERLINK(""http://evil"")","[""x""]"\r\n`,
    });
  });

  test('writes only the requested columns', async () => {
    const { job } = await run('reports', 'report.csv', {
      rows: [{ a: 1, b: { c: 2 } }],
      columns: ['b.c', 'missing'],
    });
    expect((job['result'] as { csv: string }).csv).toBe('b.c,missing\r\n2,\r\n');
  });

  test(
    'a report that is too large makes the job dead, and says what to do',
    { tags: 'slow' },
    async () => {
      const rows = Array.from({ length: 1500 }, (_, at) => ({ at, text: 'x'.repeat(100) }));
      const { work, job } = await run('reports', 'report.csv', { rows });
      expect(work).toMatchObject({ outcome: 'dead', code: 'report_too_large' });
      expect(JSON.stringify(job['dead'])).toContain('fewer rows');
    },
  );

  test.each([{ rows: [] }, { rows: [1] }, { rows: [[]] }, {}, { rows: [{}], extra: 1 }])(
    'a payload without a table is rejected: %j',
    async (payload) => {
      const { body } = await app.call('POST', '/v1/jobs', {
        body: { type: 'report.csv', payload },
      });
      expect(body['detail']).toContain('does not match its schema');
    },
  );
});
