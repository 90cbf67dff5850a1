/** How the dashboard and the command line say what an event did. */
import type { Receipt } from './published-events.ts';

const LISTENER_TEXTS: Readonly<Record<string, string>> = {
  started: 'Started',
  pending: 'Waits for its worker',
  no_job: 'No job: merged by a key, dropped or deleted',
};

export function describeEffects({ listeners, woke, cancelled, has_key }: Receipt): string {
  const count = (wanted: string): number =>
    listeners.filter(({ outcome }) => outcome === wanted).length;
  // These lists stop at 100 jobs.
  const capped = ({ length }: Receipt['woke']): string => (length < 100 ? `${length}` : '100+');
  const parts = [
    count('started') > 0 && `${count('started')} started`,
    count('pending') > 0 && `${count('pending')} pending`,
    count('no_job') > 0 && `${count('no_job')} without a job`,
    woke.length > 0 && `${capped(woke)} woken`,
    cancelled.length > 0 && `${capped(cancelled)} cancelled`,
  ].filter(Boolean);
  if (parts.length > 0) return parts.join(', ');
  // A job may begin to wait for a keyed event later, and we can't trace each cancel.
  return has_key ? 'No job is known to have taken it' : 'Nobody listened';
}

/** Lists the jobs that an event reached, with what it did to each. */
export function listReached({ listeners, woke, cancelled }: Receipt) {
  return [
    ...listeners.map((one) => ({ ...one, effect: LISTENER_TEXTS[one.outcome] ?? one.outcome })),
    ...woke.map((job) => ({ ...job, effect: 'Woken' })),
    ...cancelled.map((job) => ({ ...job, effect: 'Cancelled' })),
  ];
}
