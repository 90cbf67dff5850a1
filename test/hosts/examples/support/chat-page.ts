/** What a customer does and sees on the page of the support agent. */
import type { Page } from 'playwright-core';

export async function send(page: Page, text: string): Promise<void> {
  await page.getByLabel('Your message').fill(text);
  await page.getByRole('button', { name: 'Send' }).click();
  await page.locator('.user').getByText(text).waitFor();
}

/** Waits until no answer runs. Throws the error that the page shows. */
export async function waitUntilReady(page: Page, timeout = 60_000): Promise<void> {
  await page.getByRole('button', { name: 'Retry' }).waitFor({ timeout });
  const error = await page.getByRole('status').textContent();
  if (error) throw new Error(`The page says: ${error}`);
}

/** The texts, thoughts and tools of all messages. A bar stands between the fields of a tool's card. */
export async function readParts(page: Page): Promise<string[]> {
  const texts = await page
    .locator('article > :not(.step-start, .custom, .source-url, .file, .data-letter, small)')
    .allInnerTexts();
  return texts.map((text) => text.replaceAll('\n', ' | '));
}
