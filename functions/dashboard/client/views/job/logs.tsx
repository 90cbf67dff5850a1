/** Loads a job's log lines and shows them in its timeline. */
import { useEffect, useState } from 'preact/hooks';

import type { ApiResult } from '../../../../../shared/client/connection.ts';
import { describeStandstill } from '../../../../../shared/health/wait-reason.ts';
import { describeChildren } from '../../../../../shared/jobs/describe-children.ts';
import type { ChildCounts } from '../../../../../shared/jobs/job-status.ts';
import type { Job } from '../../../../../shared/jobs/schemas.ts';
import type { LogLine } from '../../../../../shared/api/output.ts';
import { call, clock } from '../../dashboard-state.ts';
import { useResource, useTicks, type Loaded } from '../../hooks.ts';
import { plural, sentence } from '../../parts/format.ts';
import { Button, Moment } from '../../parts/parts.tsx';
import type { Entry } from './timeline-entries.ts';

const SHOWN_LINES = 12;
const LEVEL_CLASSES: Readonly<Record<string, string>> = { warn: 'watch', error: 'act' };

type Logs = ApiResult<'getJobLogs'>;

/**
 * Loads all of a job's log lines. New lines don't produce events, so it polls every second while the job is running, and once
 * more after each attempt.
 */
export function useLogs({ id, state, attempts }: Job): Loaded<Logs> {
  const logs = useResource<Logs>([id], {
    async load(signal, after, before) {
      const page = await call('getJobLogs', { id, after: Number(after ?? 0) }, { signal });
      return { ...page, lines: [...(before?.lines ?? []), ...page.lines] };
    },
    next: ({ position }) => String(position),
  });
  const { value, loadMore, isBusy } = logs;
  const moment = `${state} ${attempts.at(-1)?.fencing_token}`;
  const [askedAt, setAskedAt] = useState(moment);
  useEffect(() => {
    if (value === undefined || isBusy() || (!value.more && askedAt === moment)) return;
    setAskedAt(moment);
    loadMore();
  }, [value, moment]);
  useTicks(() => state === 'running' && loadMore());
  return logs;
}

/**
 * Groups log lines by timeline entry. A line that was logged in a step goes under that step, and other lines go under their
 * attempt.
 */
export function groupLines(lines: readonly LogLine[], entries: readonly Entry[]) {
  const keys = new Set(entries.map(({ key }) => key));
  const first = entries.find(({ state }) => state)?.key;
  return Map.groupBy(
    lines,
    ({ step, fencing_token: token }) =>
      [step && `/${step}`, token].find((key) => key && keys.has(key)) ?? first,
  );
}

/** @param step the timeline entry's step name, which is omitted from the individual lines */
export function LogLines(props: {
  readonly lines: readonly LogLine[];
  readonly step: string | undefined;
}) {
  const { lines, step } = props;
  const [isWhole, setWhole] = useState(false);
  const hidden = isWhole ? 0 : Math.max(0, lines.length - SHOWN_LINES);
  return (
    <div class="logs">
      {hidden > 0 && (
        <Button class="plain little" onClick={() => setWhole(true)}>
          Show {plural(hidden, 'earlier line')}
        </Button>
      )}
      {lines.slice(hidden).map((line, at) => (
        <p key={hidden + at}>
          <time dateTime={line.at}>{new Date(line.at).toLocaleTimeString('en-GB')}</time>
          <span>
            {line.level !== 'info' && <b class={LEVEL_CLASSES[line.level]}>{line.level} </b>}
            {line.step !== null && line.step !== step && <i>{line.step}: </i>}
            {line.message ??
              'Log output was dropped here. The limits are 256 KiB per line and 1 MiB per job.'}{' '}
            <i>{toFieldsText(line.fields)}</i>
          </span>
        </p>
      ))}
    </div>
  );
}

function toFieldsText(fields: unknown): string {
  const entries = Object.entries(typeof fields === 'object' ? (fields ?? {}) : { data: fields });
  const text = entries.map(([name, value]) => `${name}=${JSON.stringify(value)}`).join(' ');
  return text.length > 2000 ? `${text.slice(0, 2000)}…` : text;
}

export function JobProgress({ progress, progress_at }: Logs) {
  const standstill = describeStandstill(progress_at, clock.value);
  if (progress === null) return null;
  const { fraction, data } = progress;
  const text = progress.text ?? (data ? JSON.stringify(data).slice(0, 200) : null);
  return (
    <p class="job-progress small quiet">
      {fraction !== null && <progress value={fraction} aria-label="Progress" />}
      {[fraction !== null && `${Math.floor(fraction * 100)} %`, text].filter(Boolean).join(' · ')}
      {standstill && progress_at && (
        <b class="watch">
          {sentence(standstill)}, since <Moment at={progress_at} />
        </b>
      )}
    </p>
  );
}

export function ChildProgress(counts: ChildCounts) {
  const { total, succeeded, dead, cancelled } = counts;
  return (
    <p class="job-progress small quiet">
      <progress value={succeeded + dead + cancelled} max={total} aria-label="Ended children" />
      {describeChildren(counts)}
    </p>
  );
}
