import { useState } from 'preact/hooks';

import type { ApiInput } from '../../../../../shared/client/connection.ts';
import type { PastBoard } from '../../../../../shared/history/api.ts';
import { useBoard, useResource } from '../../hooks.ts';
import { FilterSelect, QueueSelect, STATES } from '../../parts/filters.tsx';
import { clockTime, localInput, sentence, wholeNumber } from '../../parts/format.ts';
import { Answer } from '../../parts/page.tsx';
import { Button, Empty, Failure, JobName, Loading } from '../../parts/parts.tsx';
import { lookOfState, State } from '../../parts/state.tsx';
import type { TabProps } from './tab.tsx';

const HOUR_MS = 60 * 60 * 1000;
const STEPS = [
  ['A minute ago', HOUR_MS / 60],
  ['An hour ago', HOUR_MS],
  ['A day ago', 24 * HOUR_MS],
] as const;

/** The board as it was at a chosen time, reconstructed from the event log. */
export function PastJobs({ query, change }: TabProps) {
  const board = useBoard();
  const [anHourAgo] = useState(new Date(board.clock.peek() - HOUR_MS).toISOString());
  const { at = anHourAgo, queue, state } = query;
  const now = board.clock.peek();
  const choose = (ms: number): void => change({ at: new Date(ms).toISOString() });
  return (
    <>
      <div class="filters">
        <label>
          Time
          <input
            type="datetime-local"
            class="input"
            step={1}
            max={localInput(now)}
            value={localInput(Date.parse(at))}
            onChange={(event: Event) => {
              const chosen = new Date((event.target as HTMLInputElement).value).getTime();
              if (!Number.isNaN(chosen)) choose(chosen);
            }}
          />
        </label>
        <QueueSelect value={queue} change={change} />
        <FilterSelect
          name="state"
          label="State"
          all="All states"
          options={STATES}
          value={state}
          change={change}
        />
        {STEPS.map(([name, ms]) => (
          <Button key={name} onClick={() => choose(board.clock.peek() - ms)}>
            {name}
          </Button>
        ))}
      </div>
      <Past key={JSON.stringify(query)} at={at} queue={queue} state={state} />
    </>
  );
}

function Past(filter: {
  readonly at: string;
  readonly queue: string | undefined;
  readonly state: string | undefined;
}) {
  const { call, clock } = useBoard();
  const input = { ...filter, limit: 100 } as ApiInput<'readPastBoard'>;
  const { value, error, reload, loadMore } = useResource<PastBoard>([input], {
    async load(signal, before, first) {
      const page = await call('readPastBoard', { ...input, before }, { signal });
      return first
        ? { ...first, jobs: [...first.jobs, ...page.jobs], next_before: page.next_before }
        : page;
    },
    next: (page) => page.next_before,
  });
  const failure = error !== undefined && <Failure error={error} retry={reload} />;
  if (value === undefined) return failure || <Loading />;
  const { jobs, next_before: next } = value;
  return (
    <>
      <Answer>
        <strong>As it was at {clockTime(filter.at, clock.peek())}.</strong> This page does not
        update.
      </Answer>
      <Then first={value} />
      {jobs.length === 0 && next === null ? (
        <Empty title="No jobs at that time">
          There were no jobs yet, or none match the filters.
        </Empty>
      ) : null}
      {jobs.length === 0 ? null : (
        <table class="table past">
          <caption class="unseen">Jobs as they were</caption>
          <thead>
            <tr>
              <th scope="col">Job</th>
              <th scope="col">State then</th>
              <th scope="col">Attempt</th>
              <th scope="col">Worker or reason</th>
            </tr>
          </thead>
          <tbody>
            {jobs.map((job) => (
              <tr key={job.id}>
                <th scope="row">
                  <JobName job={job} />
                </th>
                <td>
                  <State look={lookOfState(job.state)} />
                </td>
                <td>{job.attempt}</td>
                <td>
                  {job.owner === null ? sentence(job.reason ?? '') : job.owner}
                  {job.progress === null ? '' : ` · ${job.progress}`}
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {failure}
      {next === null ? null : (
        <Button class="load-more" onClick={loadMore}>
          Load more
        </Button>
      )}
    </>
  );
}

/** How many jobs were in each state, and which queues were paused. */
function Then({ first }: { readonly first: PastBoard }) {
  const counts = STATES.flatMap((state) => {
    const count = first.counts?.[state as keyof typeof first.counts] ?? 0;
    return count === 0
      ? []
      : [
          <span key={state}>
            <State look={lookOfState(state)} /> <b>{wholeNumber(count)}</b>
          </span>,
        ];
  });
  const paused = (first.queues ?? []).filter((queue) => queue.paused !== null);
  return (
    <p class="then">
      {counts}
      {first.capped === true && <span class="quiet">among the newest 2,000 jobs</span>}
      {paused
        .map(
          (queue) =>
            `${queue.name} was paused${queue.paused?.reason ? `: ${queue.paused.reason}` : ''}. `,
        )
        .join('')}
    </p>
  );
}
