import { useMemo } from 'preact/hooks';

import type { LogEvent } from '../../../../shared/history/api.ts';
import { describeEvent } from '../describe-event.ts';
import { jobPath, queuePath } from '../router.ts';
import { shortId } from './format.ts';
import { Link, Moment } from './parts.tsx';

/** One event in a list: when it happened, what, to which job, and who did it. */
export function EventLine({ event }: { readonly event: LogEvent }) {
  const { what, detail, tone } = describeEvent(event);
  // A list has up to a thousand of these lines, and only the new ones need work.
  return useMemo(
    () => (
      <li class={`event tone-${tone}`}>
        <span class="event-time quiet">
          <Moment at={event.at} />
        </span>
        <span class={`event-what tone-${tone}`}>{what}</span>
        <span class="event-job">
          <Subject event={event} />
        </span>
        <span class="event-detail">{detail}</span>
        <span class="event-actor quiet">{event.actor}</span>
      </li>
    ),
    [event],
  );
}

function Subject({ event }: { readonly event: LogEvent }) {
  if (event.job_id !== null) {
    return (
      <Link to={jobPath(event.job_id)}>
        {event.job_type ?? 'job'} <span class="mono">{shortId(event.job_id)}</span>
      </Link>
    );
  }
  return event.queue === null ? null : <Link to={queuePath(event.queue)}>{event.queue}</Link>;
}
