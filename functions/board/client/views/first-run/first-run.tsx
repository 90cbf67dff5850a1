import { useBoard } from '../../hooks.ts';
import { Answer } from '../../parts/page.tsx';
import { CopyButton, Link } from '../../parts/parts.tsx';
import { pathTo } from '../../router.ts';
import { snippetsFor, TEST_TYPE } from './snippets.ts';
import { TestJob } from './test-job.tsx';

const TOKEN_COMMAND =
  'export LEASEHOLD_TOKEN=$(npx leasehold token \\\n  --scope enqueue --actor my-app)';

/** What an empty board shows: how to add the first job. */
export function FirstRun() {
  const { mount, may, session } = useBoard();
  const maySend = may('enqueue') && (session.queues?.includes(TEST_TYPE) ?? true);
  return (
    <div class="first">
      <Answer>
        <strong>Add your first job.</strong>{' '}
        {maySend ? 'Send one now and watch it run, or copy' : 'Copy'} a snippet into your code.
      </Answer>
      <TestJob maySend={maySend} />
      <Snippet
        title="Get a token"
        about="For HTTP and TypeScript. Set the same LEASEHOLD_AUTH_SECRET in your app and your shell."
        code={TOKEN_COMMAND}
      />
      {snippetsFor(location.origin + mount.api).map((snippet) => (
        <Snippet key={snippet.title} {...snippet} />
      ))}
      <p class="section quiet">
        Next: write your own handler with <code>defineJob</code>, or{' '}
        <Link to={pathTo('schedules')}>run a job on a timetable</Link>.
      </p>
    </div>
  );
}

function Snippet({
  title,
  about,
  code,
}: {
  readonly title: string;
  readonly about: string;
  readonly code: string;
}) {
  return (
    <section class="way" aria-label={title}>
      <div>
        <h2>{title}</h2>
        <p class="quiet">{about}</p>
      </div>
      <div class="code-box">
        <pre class="code wrapped">
          {code.split(/('[^']*'|"[^"]*")/).map((part, at) =>
            at % 2 === 0 ? (
              part
            ) : (
              <span key={at} class="s">
                {part}
              </span>
            ),
          )}
        </pre>
        <CopyButton class="little" label={`Copy: ${title}`} text={code} />
      </div>
    </section>
  );
}
