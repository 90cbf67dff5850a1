import type { IconName } from '../parts/icon.tsx';
import type { Page } from '../router.ts';
import type { Session } from '../session.ts';

export interface MenuEntry {
  readonly page: Page;
  readonly icon: IconName;
  /** Opens the page after `g`. */
  readonly letter: string;
  readonly count?: 'dead' | 'escalated';
}

const MENU: readonly MenuEntry[] = [
  { page: 'overview', icon: 'overview', letter: 'o' },
  { page: 'errors', icon: 'errors', letter: 'e', count: 'dead' },
  { page: 'jobs', icon: 'jobs', letter: 'j' },
  { page: 'needs-a-person', icon: 'person', letter: 'p', count: 'escalated' },
  { page: 'schedules', icon: 'schedules', letter: 's' },
  { page: 'workers', icon: 'workers', letter: 'w' },
  { page: 'outbox', icon: 'outbox', letter: 'x' },
  { page: 'history', icon: 'history', letter: 'h' },
];

/** The outbox belongs to no queue, so people who may only see certain queues don't get it. */
export function menuFor({ queues }: Session): readonly MenuEntry[] {
  return MENU.filter(({ page }) => page !== 'outbox' || queues === null);
}
