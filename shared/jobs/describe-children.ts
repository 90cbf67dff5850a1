import type { ChildCounts } from './job-status.ts';

/** @example describeChildren({ total: 40, succeeded: 12, dead: 1, cancelled: 0 }) // '12 of 40 children succeeded, 1 dead' */
export function describeChildren({ total, succeeded, dead, cancelled }: ChildCounts): string {
  const show = (count: number): string => count.toLocaleString('en-US');
  return [
    `${show(succeeded)} of ${show(total)} ${total === 1 ? 'child' : 'children'} succeeded`,
    dead > 0 && `${show(dead)} dead`,
    cancelled > 0 && `${show(cancelled)} cancelled`,
  ]
    .filter(Boolean)
    .join(', ');
}
