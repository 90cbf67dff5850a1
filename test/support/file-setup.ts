/** Runs before each test file. Files share their process, so this undoes what a file may leave behind. */
import { afterAll, vi } from 'vitest';

import { resetDate } from './clock.ts';

afterAll(() => {
  vi.useRealTimers();
  vi.unstubAllEnvs();
  vi.unstubAllGlobals();
  resetDate();
});
