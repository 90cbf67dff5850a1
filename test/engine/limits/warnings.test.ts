import { expect, test } from 'vitest';

import { warnOnce } from '../../../shared/limits/warnings.ts';
import { RecordingLog } from '../../support/recording-log.ts';

test('a warning is logged once for each app, job type and cause', () => {
  const log = new RecordingLog();
  for (const hooks of [{}, {}])
    for (const type of ['a', 'b', 'a']) {
      warnOnce({ log, type, hooks }, { code: 'heavy_replay', steps: 1 });
      warnOnce({ log, type, hooks }, { code: 'limit_not_corrected', limit: 'api' });
    }
  expect(log.lines).toHaveLength(8);
});
