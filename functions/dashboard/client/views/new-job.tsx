import { useLayoutEffect, useMemo, useRef } from 'preact/hooks';

import { LeaseholdApiError, orOn, type ApiInput } from '../../../../shared/client/connection.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import { createIds } from '../../../../shared/lib/web-ports.ts';
import type { QueueOverview } from '../../../../shared/queues/schemas.ts';
import { nameOfJob } from '../actions.ts';
import { call, clock, go, loadOverview, may, notify, overview } from '../dashboard-state.ts';
import { getDraft } from '../drafts.ts';
import { useLoaded, useResource } from '../hooks.ts';
import { Choice } from '../parts/filters.tsx';
import {
  Field,
  FormFields,
  JsonField,
  ProblemLine,
  Suggestions,
  useForm,
  useSubmit,
  type Fields,
  type Form,
} from '../parts/form.tsx';
import { jsonText, readJson, shortId } from '../parts/format.ts';
import {
  chooseQueue,
  JOB_FIELDS,
  JOB_OPTIONS,
  TypeField,
  withoutOwnKeys,
} from '../parts/job-fields.tsx';
import { Answer, Head } from '../parts/page.tsx';
import { Button, CopyButton, Empty, Link, Loading, LoadStatus } from '../parts/parts.tsx';
import { SchemaForm } from '../parts/schema-form.tsx';
import {
  describeRefusal,
  getShape,
  JSON_TEXT,
  readForm,
  toJsonText,
  USES_JSON,
  type Texts,
} from '../parts/schema-values.ts';
import { describe, Problem } from '../problem.ts';
import { jobPath, pathTo, queuePath, type Filters } from '../router.ts';
import { curlCommand } from './first-run.tsx';

export function NewJobView({ query }: { readonly query: Filters }) {
  const { from, queue } = query;
  if (queue && !from && may('enqueue')) return <InQueue key={queue} queue={queue} />;
  const form = from ? <CopyOf key={from} id={from} /> : <JobForm />;
  return (
    <>
      <Head {...JOB_HEAD} />
      {may('enqueue') ? (
        form
      ) : (
        <Empty title="You do not have permission to add jobs">You need the “enqueue” scope.</Empty>
      )}
    </>
  );
}

const JOB_HEAD = { title: 'New job', crumb: { name: 'Jobs', to: pathTo('jobs') } };

/** People read a pull queue's tasks, so its form asks for a title and a text, until the user switches to JSON. */
function InQueue({ queue }: { readonly queue: string }) {
  const { value, error } = useLoaded('getQueue', { queue });
  const asJson = getDraft<object>('task as JSON', queue);
  const draft = asJson.value;
  const isPull = value?.delivery === 'pull';
  // The switch removes the button that had the focus.
  useLayoutEffect(() => draft && document.getElementById('job-payload')?.focus(), [Boolean(draft)]);
  return (
    <>
      <Head
        {...(isPull
          ? { title: 'Add a task', crumb: { name: queue, to: queuePath(queue) } }
          : JOB_HEAD)}
      />
      {(value ?? error) === undefined ? (
        <Loading />
      ) : isPull && !draft ? (
        <TaskForm queue={queue} switchToJson={(job) => asJson.set(job)} />
      ) : (
        <JobForm initial={{ queue, ...draft }} onDone={() => asJson.set(undefined)} />
      )}
    </>
  );
}

const TASK_FIELDS: Fields = {
  title: { label: 'Title', required: true },
  text: { label: 'Text', hint: 'What should be done? People and agents will read this.' },
  type: {
    label: 'Type of task',
    required: true,
    hint: 'Agents may use it to tell kinds of tasks apart.',
  },
};

function TaskForm(props: { readonly queue: string; readonly switchToJson: (job: object) => void }) {
  const { queue } = props;
  const latest = useLoaded('listJobs', { queue, limit: 20 });
  const known = useLoaded('listJobTypes', {});
  // Never guess from other tasks, whose type may tell an agent to do something else entirely.
  const defined = (known.value?.types ?? []).filter((one) => one.queue === queue);
  const offered = new Set([...defined, ...(latest.value?.jobs ?? [])].map(({ type }) => type));
  const hasOwnTypes = [...offered].some((type) => type !== 'task');
  const { add, forgetId } = getAdder(['task', queue], queuePath(queue));
  // The fields that each type's schema has asked for. Not every library gives us a JSON Schema.
  const lacking = useRef(new Map<unknown, readonly string[]>()).current;
  const toJob = (
    { type, title, text }: Readonly<Record<string, unknown>>,
    blanks: readonly string[] = [],
  ) => ({
    queue,
    type,
    payload: {
      title: title ?? '',
      text: text ?? '',
      ...Object.fromEntries(blanks.map((name) => [name, null])),
    },
  });
  const {
    field,
    values,
    text: getText,
    reset,
    ...plain
  } = useForm(TASK_FIELDS, {
    prefix: 'task-',
    subject: queue,
    initial: { type: defined.length === 1 ? defined[0]?.type : hasOwnTypes ? '' : 'task' },
    send: (task) =>
      add(toJob(task) as ApiInput<'enqueueJob'>).catch((error: unknown) => {
        const names = getLackingFields(error);
        if (names.length === 0) throw error;
        lacking.set(task['type'], names);
        const list = new Intl.ListFormat('en').format(names.map((name) => `“${name}”`));
        throw new Problem(
          `Not added: this kind of task also needs ${list}. Press “Edit as JSON”, and replace each null with a value. What you typed is kept.`,
        );
      }),
  });
  const type = getText('type').trim();
  const own = usePayloadForm(
    queue,
    defined.find((one) => one.type === type)?.type,
    async (payload) => {
      await add({ queue, type, payload } as ApiInput<'enqueueJob'>);
      reset();
    },
  );
  if ([known, latest].some(({ value, error }) => (value ?? error) === undefined))
    return <Loading />;
  const { problem, submit } = own.form ? own : plain;
  const types = defined.map(({ type }): [string, string] => [type, type]);
  // A choice of types comes first, because it decides which fields follow.
  const isChoice = defined.length > 1;
  const typeField = (
    <Field
      {...field('type', isChoice ? {} : { list: 'task-types' })}
      options={isChoice ? [['', 'Choose …'], ...types] : undefined}
    />
  );
  return (
    <form noValidate onSubmit={submit}>
      <Answer>
        <strong>Describe the task.</strong> It waits until a person or an agent takes it.
      </Answer>
      <div class="write">
        {isChoice && typeField}
        {own.isLoading ? (
          <Loading />
        ) : (
          own.form || (
            <>
              <Field {...field('title', { spellcheck: true, required: true })} />
              <Field {...field('text', { spellcheck: true })} rows={8} />
            </>
          )
        )}
        {!isChoice && typeField}
        <Suggestions id="task-types" values={[...offered]} />
        {problem && <ProblemLine>{problem}</ProblemLine>}
        <div class="send">
          <button type="submit" class="button primary">
            Add task
          </button>
          <Link
            class="button plain"
            to={queuePath(queue)}
            onLeave={() => {
              reset();
              own.reset();
              forgetId();
            }}
          >
            Cancel
          </Link>
          <Button
            class="plain end"
            onClick={() => {
              const job = toJob(values, lacking.get(type));
              props.switchToJson(own.form ? { ...job, payload: own.getPayload() } : job);
              reset();
              own.reset();
            }}
          >
            Edit as JSON
          </Button>
        </div>
      </div>
    </form>
  );
}

/**
 * Builds the payload's fields from the schema of a type that the app defines, unless a title and a
 * text are all that it takes.
 */
function usePayloadForm(
  queue: string,
  type: string | undefined,
  send: (payload: unknown) => Promise<void>,
) {
  const loaded = useResource([type], {
    load: async (signal) => (type ? (await call('listJobTypes', { type }, { signal })).types : []),
  });
  const schema = { ...loaded.value?.[0]?.payload_schema, title: 'Details' };
  const shape = getShape(schema);
  const isNeeded =
    shape.kind === 'object' &&
    (!('title' in shape.fields && 'text' in shape.fields) ||
      shape.required.some((name) => name !== 'title' && name !== 'text'));
  const draft = getDraft<Texts>('form', 'task payload', queue, type);
  const texts = draft.value ?? {};
  const reset = (): void => draft.set(undefined);
  const { error, submit } = useSubmit(() => send(readForm(schema, texts)).then(reset));
  const refusal = useMemo(
    () => (error === undefined ? undefined : describeRefusal(schema, texts, error)),
    [error],
  );
  const onInput = (key: string, next: string): void => draft.set({ ...draft.peek(), [key]: next });
  return {
    isLoading: type !== undefined && (loaded.value ?? loaded.error) === undefined,
    form: isNeeded && (
      <SchemaForm
        schema={schema}
        prefix="task-"
        texts={texts}
        refusal={refusal}
        onInput={onInput}
      />
    ),
    problem: refusal?.what,
    submit,
    reset,
    getPayload: () =>
      readJson(texts[USES_JSON] ? (texts[JSON_TEXT] ?? '') : toJsonText(schema, texts)).value,
  };
}

/** Returns the payload's fields that the server found fault with, and that the form for tasks doesn't have. */
function getLackingFields(error: unknown): string[] {
  const problems = error instanceof LeaseholdApiError ? error.problems : [];
  const names = problems.flatMap(({ path }) => /^payload\.([^.[]+)$/.exec(path)?.[1] ?? []);
  return [...new Set(names)].filter((name) => name !== 'title' && name !== 'text');
}

function CopyOf({ id }: { readonly id: string }) {
  const source = useLoaded('getJob', { id });
  return source.value ? <JobForm source={source.value} /> : <LoadStatus of={source} />;
}

const WHEN = { '0': 'Now', '600': 'In 10 min', '3600': 'In 1 h', at: 'Other time' };
const RUN_AT: Fields = { run_at: { label: 'Run at', kind: 'time', required: true } };
/** Trace headers aren't copied, because the new job isn't part of the original job's trace. */
const UNCOPIED_HEADERS = new Set(['traceparent', 'tracestate']);

function JobForm(props: {
  readonly source?: Job;
  readonly initial?: { readonly queue: string };
  /** Called when the job is added, or the form is discarded. */
  readonly onDone?: () => void;
}) {
  const { source, initial } = props;
  const subject = [source?.id, initial?.queue];
  const queues = overview.value?.queues;
  const start = getDraft<string>('job start', subject);
  const when = start.value ?? '0';
  const done = (): void => {
    start.set(undefined);
    props.onDone?.();
  };
  const { add, forgetId } = getAdder(subject);
  const known = useLoaded('listJobTypes', {}).value?.types ?? [];
  const ownKeys = source ? withoutOwnKeys(known, source.type) : {};
  const toRequest = (values: object) =>
    ({
      payload: null,
      ...values,
      delay_seconds: Number(when) || undefined,
    }) as ApiInput<'enqueueJob'>;
  const form: Form = useForm(when === 'at' ? { ...JOB_FIELDS, ...RUN_AT } : JOB_FIELDS, {
    prefix: 'job-',
    subject,
    initial: source ? { ...toCopy(source), ...ownKeys } : { payload: {}, ...initial },
    async send(values) {
      chooseQueue(known, form.text('type'), form.text('queue'));
      // The input has no seconds, so the current minute is still allowed.
      if (Date.parse(String(values['run_at'])) < clock.peek() - 60_000)
        throw new Problem('This time has passed. Choose a later one, or “Now”.', 'run_at');
      await add(toRequest(values));
      done();
    },
  });
  const { field, problem, submit } = form;
  const code = curlCommand(jsonText(toRequest(form.values)));
  return (
    <form class="plans" noValidate onSubmit={submit}>
      <div>
        <Answer>
          {source ? (
            <>
              <strong>
                A copy of <Link to={jobPath(source.id)}>{nameOfJob(source)}</Link>.
              </strong>{' '}
              The original stays {source.dead ? 'dead' : 'as it is'}.
            </>
          ) : (
            <strong>Add a job manually.</strong>
          )}
        </Answer>
        <div class="write">
          <div class="pair">
            <Field {...field('queue')} input={{ list: 'queues', placeholder: 'Default' }} />
            <TypeField {...field('type')} />
            <Suggestions id="queues" values={queues?.map(({ name }) => name) ?? []} />
          </div>
          <JsonField {...field('payload')} rows={12} />
          <fieldset class="field">
            <legend>When</legend>
            <Choice
              class="presets"
              label="Start"
              options={WHEN}
              value={when}
              onChange={(next) => start.set(next)}
            />
            {when === 'at' && <Field {...field('run_at')} input={{ type: 'datetime-local' }} />}
          </fieldset>
          <details class="fold">
            <summary>
              More options{' '}
              <span class="quiet">{source ? 'copied from the original' : 'all have defaults'}</span>
            </summary>
            <div class="pair">
              <FormFields form={form} fields={JOB_OPTIONS} />
            </div>
          </details>
          {getWarnings(form, ownKeys, source, queues).map((text) => (
            <p key={text} class="note watch">
              {text}
            </p>
          ))}
          {problem && <ProblemLine>{problem}</ProblemLine>}
          <div class="send">
            <button type="submit" class="button primary">
              Add job
            </button>
            <Link
              class="button plain"
              to={source ? jobPath(source.id) : pathTo('jobs')}
              onLeave={() => {
                form.reset();
                forgetId();
                done();
              }}
            >
              Cancel
            </Link>
          </div>
        </div>
      </div>
      <section class="edit" aria-label="Equivalent curl command">
        <div class="section-head">
          <h2>Equivalent curl command</h2>
          <CopyButton class="plain little end" text={code} label="Copy the command" />
        </div>
        <pre class="code wrapped">{code}</pre>
      </section>
    </form>
  );
}

function toCopy(source: Job): Readonly<Record<string, unknown>> {
  const headers = Object.entries(source.headers).filter(([name]) => !UNCOPIED_HEADERS.has(name));
  return {
    ...source,
    headers: headers.length > 0 ? Object.fromEntries(headers) : null,
    run_at: null,
    unique_key: null,
  };
}

/**
 * Returns a function that enqueues the form's job. The job's id is a draft like the form's text, so that a second try after a
 * lost response can't create a duplicate, even after a reload.
 *
 * @param next the page to open afterward. Default: the new job's
 */
function getAdder(subject: unknown, next?: string) {
  const id = getDraft<string>('job id', subject);
  const forgetId = (): void => id.set(undefined);
  const add = async (request: ApiInput<'enqueueJob'>): Promise<void> => {
    const ours = id.peek() ?? createIds({ now: () => clock.peek() }).uuidv7();
    id.set(ours);
    const adding = call('enqueueJob', { ...request, id: ours });
    const added = await orOn('job_id_conflict', undefined, adding).catch((error: unknown) => {
      // An id is only good for a day.
      if (!describe(error, { id: { label: '' } }).fields['id']) throw error;
      forgetId();
      throw new Problem(
        'You tried to add this long ago. Check that it is not there, and try again.',
      );
    });
    forgetId();
    if (!added)
      throw new Problem(
        `Job ${shortId(ours)} was already added, without your latest changes. If you try again, you add a second one.`,
      );
    if (added.outcome === 'duplicate')
      throw new Problem(
        `Not added: job ${shortId(added.id)} has the same dedup key or unique key. Change the key under “More options”.`,
      );
    if (next) notify('Task added.', false, { label: 'Open it', to: jobPath(added.id) });
    else notify('Job added.');
    // The board shows the overview's tasks, and the stream sends the next one only after seconds.
    loadOverview();
    go(next ?? jobPath(added.id), 'replace');
  };
  return { add, forgetId };
}

function getWarnings(
  form: Form,
  ownKeys: object,
  source?: Job,
  queues?: readonly QueueOverview[],
): string[] {
  const name = form.text('queue').trim();
  const queue = queues?.find((one) => one.name === name);
  const isBlocked =
    (source?.dead ?? source?.escalated)?.blocks_ordering_key &&
    name === source?.queue &&
    ('ordering_key' in ownKeys || form.text('ordering_key') === source?.ordering_key);
  return [
    hasUnsafeNumber(source?.payload) &&
      'The original has a very large number, which may be rounded here. Check it, and put it in quotes.',
    name && queues && !queue && `“${name}” is not a known queue. Adding the job creates it.`,
    queue?.paused && `${name} is paused. The job will wait until you resume the queue.`,
    isBlocked &&
      'The original is blocking this ordering key. The copy will wait until the original is finished or cancelled.',
  ].flatMap((text) => text || []);
}

/**
 * Whether the value contains a number that is too large for JavaScript to represent exactly. Jobs enqueued through SQL can
 * contain such numbers, and the API returns them rounded.
 */
function hasUnsafeNumber(value: unknown): boolean {
  if (typeof value === 'number') return Math.abs(value) > Number.MAX_SAFE_INTEGER;
  return typeof value === 'object' && value !== null && Object.values(value).some(hasUnsafeNumber);
}
