import { expect, test } from 'vitest';

import { runOnce } from '../../../functions/package/testing.ts';
import { csvReport } from '../../../docs/examples/csv-report/csv-report.ts';

test('report.csv stops after the current part when it is aborted', async () => {
  const rows = Array.from({ length: 250 }, (_, n) => ({ n }));
  const stop = new AbortController();
  const markers: unknown[] = [];
  const running = runOnce(
    csvReport,
    { rows },
    {
      signal: stop.signal,
      progress: (marker) => {
        markers.push(marker);
        if (markers.length === 2) stop.abort(new Error('lease lost'));
      },
    },
  );
  await expect(running).rejects.toThrow('lease lost');
  expect(markers).toEqual(['100 of 250 rows', '200 of 250 rows']);
});
