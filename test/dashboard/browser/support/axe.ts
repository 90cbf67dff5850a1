import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import type { AxeResults } from 'axe-core';
import type { Page } from 'playwright-core';

const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

/** All problems that axe finds, with their elements. */
export async function axeFaults(page: Page): Promise<string[]> {
  // Buttons fade to a new colour, for example when the theme changes, and axe would measure the contrast halfway.
  // So we allow no new fades, and end those that have begun.
  await page.emulateMedia({ reducedMotion: 'reduce' });
  await page.evaluate(
    'for (const fade of document.getAnimations()) if (fade instanceof CSSTransition) fade.finish()',
  );
  // The policy of the page forbids foreign scripts. It does not apply to scripts from the debugger.
  await page.evaluate(`(() => { if (!window.axe) { ${AXE} } })()`);
  // All rules still run, but axe does not describe each element that has passed.
  const results = await page.evaluate<AxeResults>(
    "window.axe.run({ resultTypes: ['violations'] })",
  );
  return results.violations.flatMap(({ id, nodes }) =>
    nodes.map(({ html, failureSummary }) => `${id}: ${html} ${failureSummary ?? ''}`),
  );
}
