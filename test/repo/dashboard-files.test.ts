import { gzipSync } from 'node:zlib';
import { expect, test } from 'vitest';

import { buildDashboard } from '../../infra/build-dashboard.ts';

/** What the dashboard may add to the code of a deployment, compressed. */
const MAX_DASHBOARD_BYTES = 150_000;

test(`the dashboard builds, and has at most ${MAX_DASHBOARD_BYTES} bytes when compressed`, async () => {
  expect(gzipSync(await buildDashboard(), { level: 9 }).length).toBeLessThanOrEqual(
    MAX_DASHBOARD_BYTES,
  );
});
