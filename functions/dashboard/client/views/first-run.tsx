import type { JobSummary } from '../../../../shared/jobs/schemas.ts';
import { apiUrl, call, may, notifyError, session } from '../dashboard-state.ts';
import { useChanges, useLoaded } from '../hooks.ts';
import { duration } from '../parts/format.ts';
import { Icon } from '../parts/icon.tsx';
import { Answer } from '../parts/page.tsx';
import { Button, CopyButton, Link } from '../parts/parts.tsx';
import { getStateLook, State } from '../parts/state.tsx';
import { jobPath, pathTo } from '../router.ts';

/** Every deployment has a handler for this type. Its queue has the same name. */
export const TEST_TYPE = 'leasehold.test';

/** Returns snippets that show how to get a token, and three ways to add a test job to this deployment. */
const listSnippets = (schema = 'leasehold') => [
  {
    title: 'Get a token',
    about:
      'For HTTP and TypeScript. Set the same LEASEHOLD_AUTH_SECRET in your app and your shell.',
    code: 'export LEASEHOLD_TOKEN=$(npx leasehold token \\\n  --scope enqueue --all-queues --actor my-app)',
  },
  {
    title: 'From any language',
    about: 'One HTTP request.',
    code: curlCommand(JSON.stringify({ type: TEST_TYPE, payload: { from: 'curl' } })),
  },
  {
    title: 'From TypeScript',
    about: 'Runs wherever fetch does.',
    code: `import { createClient } from 'leasehold/client';

const client = createClient({
  url: '${apiUrl}',
  token: process.env['LEASEHOLD_TOKEN'],
});
await client.enqueue('${TEST_TYPE}', { from: 'TypeScript' });`,
  },
  {
    title: 'In your own transaction',
    about: 'The job exists only if you commit. It starts when your app next wakes up.',
    code: `select ${schema}.enqueue(
  ${schema}.new_job_id(), '${TEST_TYPE}', '${TEST_TYPE}',
  '{"from":"SQL"}');`,
  },
];

/** Returns a `curl` command that enqueues a job, with `json` as the request body. */
export function curlCommand(json: string): string {
  return `curl ${apiUrl}/v1/jobs \\
  -H "authorization: Bearer $LEASEHOLD_TOKEN" \\
  -H "content-type: application/json" \\
  -d '${json.replaceAll("'", String.raw`\u0027`)}'`;
}

/** The dashboard's empty state, which explains how to add the first job. */
export function FirstRun() {
  const maySend = may('enqueue') && (session.queues?.includes(TEST_TYPE) ?? true);
  return (
    <div class="first">
      <Answer>
        <strong>Add your first job.</strong>{' '}
        {maySend ? 'Send one now and watch it run, or copy' : 'Copy'} a snippet into your code.
      </Answer>
      <TestJob maySend={maySend} />
      {listSnippets(session.schema).map((snippet) => (
        <Snippet key={snippet.title} {...snippet} />
      ))}
      <p class="section quiet">
        Next: write your own handler with <code>defineJob</code>, or{' '}
        <Link to={pathTo('schedules')}>run a job on a schedule</Link>.
      </p>
    </div>
  );
}

function Snippet({ title, about, code }: ReturnType<typeof listSnippets>[number]) {
  return (
    <section class="way" aria-label={title}>
      <div>
        <h2>{title}</h2>
        <p class="quiet">{about}</p>
      </div>
      <div class="code-box">
        <pre class="code wrapped">
          {code
            .split(/('[^']*'|"[^"]*")/)
            .map((part, at) => (at % 2 === 0 ? part : <span class="s">{part}</span>))}
        </pre>
        <CopyButton class="little" label={`Copy: ${title}`} text={code} />
      </div>
    </section>
  );
}

const STEPS = [
  ['Stored', 'in your Postgres'],
  ['Claimed', 'by a worker'],
  ['Succeeded', 'and kept in Jobs'],
];

/** Shows the progress of the latest test job, whether it was added with the button or with a snippet. */
function TestJob({ maySend }: { readonly maySend: boolean }) {
  const { value, reload } = useLoaded('listJobs', { type: TEST_TYPE, limit: 1 });
  useChanges(({ jobs }) => {
    if (jobs.some(({ type }) => type === TEST_TYPE)) reload();
  });
  const job = value?.jobs[0];
  const send = (): void => {
    call('enqueueJob', { type: TEST_TYPE, payload: { from: session.actor } }).then(
      reload,
      notifyError,
    );
  };
  return (
    <section class="test" aria-label="Test job" data-step={job && getStep(job)}>
      <ol>
        {STEPS.map(([name, where]) => (
          <li key={name}>
            <i />
            <b>{name}</b>
            <small>{where}</small>
          </li>
        ))}
      </ol>
      <div class="test-do">
        {maySend && (
          <Button class="primary" onClick={send}>
            <Icon name="send" />
            Send a test job
          </Button>
        )}
        <p class="small quiet" aria-live="polite">
          {job ? (
            <>
              <State look={getStateLook(job.state)} />
              {job.finished_at && ` after ${duration(job.created_at, job.finished_at)}`}.{' '}
              <Link to={jobPath(job.id)}>Open the job</Link>
            </>
          ) : (
            'A test job has no side effects.'
          )}
        </p>
      </div>
    </section>
  );
}

function getStep({ state, attempt }: JobSummary): number {
  if (state === 'succeeded') return 3;
  return attempt > 0 ? 2 : 1;
}
