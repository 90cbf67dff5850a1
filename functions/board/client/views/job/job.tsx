import type { ComponentChildren } from 'preact';

import type { Job } from '../../../../../shared/jobs/schemas.ts';
import { ErrorTrace } from '../../parts/error-trace.tsx';
import { plural, sentence, shortId, words } from '../../parts/format.ts';
import { Icon } from '../../parts/icon.tsx';
import { JsonSection } from '../../parts/json-tree.tsx';
import { Head } from '../../parts/page.tsx';
import {
  CopyButton,
  Empty,
  Failure,
  isQuestion,
  Link,
  Loading,
  Moment,
} from '../../parts/parts.tsx';
import { isRejected } from '../../problem.ts';
import { jobPath, pathTo, queuePath, type Filters } from '../../router.ts';
import { Timeline } from '../timeline/timeline.tsx';
import { JobActions } from './job-actions.tsx';
import { JobAnswer } from './job-answer.tsx';
import { useJob } from './use-job.ts';

export function JobView({ id }: { readonly id: string }) {
  const { value: job, error, reload } = useJob(id);
  const isUnknown = isRejected(error, 404, 400);
  return (
    <div class="job">
      <Head crumb={{ name: 'Jobs', to: pathTo('jobs') }} title={job?.type ?? 'Job'}>
        <CopyButton
          class="plain square copy-link"
          label="Copy link"
          text={location.origin + location.pathname}
        >
          <Icon name="link" />
        </CopyButton>
        {job && <JobActions job={job} />}
      </Head>
      {isUnknown ? (
        <Empty title="No job has this id">
          It may have been deleted after its retention time, or you may not see its queue.{' '}
          <Link to={pathTo('jobs')}>All jobs</Link>
        </Empty>
      ) : (
        error !== undefined && <Failure error={error} retry={reload} />
      )}
      {job ? (
        <>
          <JobAnswer job={job} />
          <Facts job={job} />
          <Timeline job={job} />
          <Data job={job} />
        </>
      ) : (
        error === undefined && <Loading />
      )}
    </div>
  );
}

function Facts({ job }: { readonly job: Job }) {
  const { queue, ordering_key, dedup_key, tags, manual_retries, snoozes } = job;
  const ended = job.finished_at ?? job.dead?.since;
  const facts: Readonly<Record<string, ComponentChildren>> = {
    Id: (
      <CopyButton class="link" text={job.id} label={`Copy the id ${shortId(job.id)}`}>
        <code>{shortId(job.id)}</code>
        <Icon name="copy" />
      </CopyButton>
    ),
    Queue: <Link to={queuePath(queue)}>{queue}</Link>,
    Created: (
      <>
        <Moment at={job.created_at} /> by {job.created_by}
      </>
    ),
    'Runs at': job.waiting_for === 'time' && <Moment at={job.run_at} />,
    Ended: ended && <Moment at={ended} />,
    'Why it ended': job.dead && sentence(job.dead.reason),
    Attempts: job.attempt > 0 && `${job.attempt} of ${job.max_attempts}`,
    'Retried by a person': manual_retries && plural(manual_retries, 'time'),
    Snoozed: snoozes && plural(snoozes, 'time'),
    Priority: sentence(job.priority),
    Owner: (job.dead ?? job.escalated)?.owner,
    'Ordering key': ordering_key && tagLink(ordering_key, { queue, ordering_key }),
    'Dedup key': dedup_key && tagLink(dedup_key, { queue, dedup_key }),
    Tags: tags.length > 0 && <span class="tags">{tags.map((tag) => tagLink(tag, { tag }))}</span>,
    'Part of': job.parent_id && <Link to={jobPath(job.parent_id)}>Parent job</Link>,
    Result: job.result_problem && `Not kept: ${words(job.result_problem)}`,
  };
  return (
    <dl class="facts">
      {Object.entries(facts)
        .filter(([, value]) => Boolean(value))
        .map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  );
}

function tagLink(text: string, filter: Filters) {
  return (
    <Link class="tag" to={pathTo('jobs', filter)}>
      {text}
    </Link>
  );
}

function Data({ job }: { readonly job: Job }) {
  const error = (job.dead ?? job.escalated)?.error ?? job.attempts.at(-1)?.error;
  const hasError =
    Boolean(error) && job.state !== 'succeeded' && !isQuestion(job.escalated?.reason ?? '');
  return (
    <div class="data">
      {hasError && (
        <JsonSection key="error" title="Error" value={error}>
          <ErrorTrace error={error} />
        </JsonSection>
      )}
      {job.result !== null && (
        <JsonSection key="result" title="Result" value={job.result} personal />
      )}
      <JsonSection key="payload" title="Payload" value={job.payload} personal searchable />
      {Object.keys(job.headers).length > 0 && (
        <JsonSection key="headers" title="Headers" value={job.headers} personal />
      )}
    </div>
  );
}
