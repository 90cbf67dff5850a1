import { chromium, type Browser } from 'playwright-core';
import { describe } from 'vitest';
import { NO_CHROMIUM, chromiumBinary } from './chromium-binary.ts';

/** Tests in a real browser. If this machine has none, they are skipped with the reason. */
export function withBrowser(name: string, tests: () => void): void {
  const found = chromiumBinary() !== undefined;
  describe.runIf(found)(`${name}${found ? '' : ` (left out: ${NO_CHROMIUM})`}`, () => {
    tests();
  });
}

/** @throws an error that names the package to install, if this machine has no Chromium */
export async function launchChromium(): Promise<Browser> {
  const executablePath = chromiumBinary();
  if (executablePath === undefined) throw new Error(NO_CHROMIUM);
  return await chromium.launch({
    executablePath,
    // Debian's start script looks at the machine's memory; small shared memory of containers ends tabs otherwise.
    // intranet.test is this machine under a name that the browser does not trust as it trusts localhost.
    args: ['--disable-dev-shm-usage', '--host-resolver-rules=MAP intranet.test 127.0.0.1'],
    handleSIGINT: false,
    handleSIGTERM: false,
    handleSIGHUP: false,
  });
}
