/** The Limits page. It lists each limit's busiest keys, and a side panel shows the selected key's wait list and overrides. */
import { useLayoutEffect, useRef, useState } from 'preact/hooks';

import type { ApiResult } from '../../../../shared/client/connection.ts';
import { span } from '../../../../shared/lib/durations.ts';
import type { LimitDocument, StoredValues } from '../../../../shared/limits/schemas.ts';
import { call, clock, go, may, notify } from '../dashboard-state.ts';
import { useLoaded, useReloads, useResource, useTicks, type Loaded } from '../hooks.ts';
import {
  describeValue,
  Field,
  FormFields,
  ProblemLine,
  useForm,
  useSubmit,
  type Fields,
} from '../parts/form.tsx';
import { counted, plural, secondsSince, shortId, wholeNumber } from '../parts/format.ts';
import { Icon } from '../parts/icon.tsx';
import { Answer, Columns, Head } from '../parts/page.tsx';
import { Ago, Button, Empty, Failure, Link, LoadStatus, NeedsScope } from '../parts/parts.tsx';
import { jobPath, pathTo, queuePath, type Filters } from '../router.ts';
import { ThrottledSection, useThrottled } from './throttled.tsx';

const POLL_MS = 5000;
export const LIMIT_FIELDS = {
  units: { label: 'Units', kind: 'fraction', range: [1e-6, 1e12] },
  per_ms: { label: 'Per, such as 1 min', unitMs: 1 },
  burst: { label: 'Burst', kind: 'fraction', range: [1e-6, 1e12] },
  concurrency: { label: 'Concurrency', kind: 'number' },
} satisfies Fields;

export function LimitsView({ query: { name, key = '' } }: { readonly query: Filters }) {
  const [saves, setSaves] = useState(0);
  const list = useLoaded('listLimits', {});
  const limits = list.value?.limits;
  usePolling(list, limits?.flatMap(({ keys }) => keys) ?? []);
  const throttled = useThrottled();
  const queues = throttled.value ?? [];
  const full = limits?.filter(({ keys }) => keys.some(({ waiting }) => waiting.count > 0)) ?? [];
  const busy = full.length + queues.length;
  const changed = (): void => {
    setSaves(saves + 1);
    list.reload();
  };
  return (
    <>
      <Head title="Limits" />
      <div class={name ? 'plans' : ''}>
        <div>
          <LoadStatus of={list} />
          <Failure error={throttled.error} retry={throttled.reload} />
          {!throttled.value ? null : limits?.length === 0 && busy === 0 ? (
            <Empty title="Nothing is waiting for a limit">
              Use <code>defineLimit</code> to share a rate or concurrency limit between jobs and
              steps.
            </Empty>
          ) : (
            limits && (
              <Answer>
                <strong>
                  {busy
                    ? `Jobs are waiting for ${plural(busy, 'limit')}.`
                    : 'Nothing is waiting for a limit.'}
                </strong>{' '}
                Each limit shows its ten busiest keys.
              </Answer>
            )
          )}
          {limits?.map((limit) => (
            <LimitSection key={limit.name} limit={limit} saves={saves} />
          ))}
          {queues.map((one) => (
            <ThrottledSection key={one.queue.name} {...one} />
          ))}
        </div>
        {name && <KeyPanel key={`${name}:${key}`} of={{ name, key }} changed={changed} />}
      </div>
    </>
  );
}

/**
 * Polls while a limit's usage is changing quickly, because usage changes don't produce events. The rest of the time it only
 * reloads after events, so that the database can sleep.
 */
function usePolling(loaded: Loaded<unknown>, keys: readonly LimitDocument[]): void {
  const lastAt = useRef(clock.peek());
  useReloads(loaded, () => !keys.some(isChanging));
  useTicks(() => {
    if (!keys.some(isChanging) || loaded.isBusy() || clock.peek() - lastAt.current < POLL_MS)
      return;
    lastAt.current = clock.peek();
    loaded.reload();
  });
}

function isChanging({ used, window_seconds, running }: LimitDocument): boolean {
  return running > 0 || (used > 0 && window_seconds <= 60);
}

function LimitSection(props: {
  readonly limit: ApiResult<'listLimits'>['limits'][number];
  readonly saves: number;
}) {
  const { name, declared, keys } = props.limit;
  const [isOpen, setOpen] = useState(false);
  return (
    <section class="limit" aria-label={`Limit ${name}`}>
      <div class="band-head">
        <h2>{name}</h2>
        <span class="quiet">{describeValues(declared)}</span>
      </div>
      {keys.length > 0 && (
        <table class="table">
          <caption class="unseen">The busiest keys of {name}</caption>
          <thead>
            <tr>
              <Columns texts={['Key', 'Usage']} numbers={['Waiting', 'Longest wait']} />
            </tr>
          </thead>
          <tbody>
            {keys.map((one) => (
              <tr key={one.key}>
                <th scope="row">
                  <KeyLink of={one} />
                  {one.own && <small>Override: {describeValues(one.own)}</small>}
                </th>
                <td>
                  <Use of={one} />
                </td>
                <td class={one.waiting.count > 0 ? 'num' : 'num zero'} data-label="Waiting">
                  {counted(one.waiting)}
                </td>
                <td class="num" data-label="Longest wait">
                  {one.oldest[0] ? span(secondsSince(one.oldest[0].since, clock.value)) : '–'}
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      <div class="section">
        {keys.length === 0 && <p class="quiet">Not used recently.</p>}
        <details class="fold" onToggle={(event) => setOpen(event.currentTarget.open)}>
          <summary>Overrides and other keys</summary>
          {isOpen && <OtherKeys key={props.saves} name={name} />}
        </details>
      </div>
    </section>
  );
}

type Key = Pick<LimitDocument, 'name' | 'key'>;

function KeyLink({ of: { name, key } }: { readonly of: Key }) {
  return (
    <Link to={pathTo('limits', { name, key })} class="name">
      {key || '(no key)'}
    </Link>
  );
}

function Use({ of }: { readonly of: LimitDocument }) {
  const { units, per_ms, concurrency } = of.values;
  const debtSeconds = (of.debt * (per_ms ?? 0)) / (units ?? 1) / 1000;
  return (
    <>
      {units !== null && per_ms !== null && (
        <Budget
          used={(of.used * per_ms) / (of.window_seconds * 1000)}
          of={units}
          unit={`per ${describeValue(LIMIT_FIELDS.per_ms, per_ms)}, estimated`}
          excess="A burst or a corrected cost can exceed the rate for a while."
        />
      )}
      {concurrency !== null && (
        <Budget
          used={of.running}
          of={concurrency}
          unit="running"
          excess="This work started before the limit was lowered."
        />
      )}
      {debtSeconds > POLL_MS / 1000 && (
        <p class="small watch">
          A debt of {plural(Math.ceil(of.debt), 'unit')} takes {span(debtSeconds)} to repay.
        </p>
      )}
      {of.paused_until && Date.parse(of.paused_until) > clock.value && (
        <p class="small watch">
          Paused by a RetryAfter. Resumes <Ago at={of.paused_until} />.
        </p>
      )}
      {of.capped_by && (
        <p class="small watch">
          The queue <Link to={queuePath(of.capped_by.queue)}>{of.capped_by.queue}</Link> runs only{' '}
          {of.capped_by.key_concurrency} per tenant. Raise its <code>keyConcurrency</code>.
        </p>
      )}
    </>
  );
}

function Budget({
  used,
  of,
  unit,
  excess,
}: {
  readonly used: number;
  readonly of: number;
  readonly unit: string;
  /** Explains why usage can exceed the limit. Without it, "7,519 of 6,000" would suggest that the limit isn't enforced. */
  readonly excess: string;
}) {
  const rounded = used < 10 ? Number(used.toFixed(1)) : Math.round(used);
  return (
    <>
      <p class="budget">
        <span aria-hidden="true">
          <i style={{ width: `${Math.min(100, (100 * used) / of)}%` }} />
        </span>
        {rounded > of ? 'At its limit' : amount(rounded)} of {amount(of)} {unit}
      </p>
      {rounded > of && (
        <p class="small quiet">
          {amount(rounded)} used. {excess}
        </p>
      )}
    </>
  );
}

function OtherKeys({ name }: { readonly name: string }) {
  const [key, setKey] = useState('');
  const { submit } = useSubmit(async () => go(pathTo('limits', { name, key: key.trim() })));
  const own = useResource<ApiResult<'listLimitKeys'>>([name], {
    async load(signal, cursor, before) {
      const page = await call('listLimitKeys', { name, cursor }, { signal });
      return { ...page, keys: [...(before?.keys ?? []), ...page.keys] };
    },
    next: (page) => page.next_cursor,
  });
  return (
    <>
      <form onSubmit={submit}>
        <Field id={`key-of-${name}`} label={`Key of ${name}`} value={key} onInput={setKey} />
        <button type="submit" class="button">
          Open
        </button>
      </form>
      <LoadStatus of={own} />
      {own.value?.keys.length === 0 && <p class="quiet">No keys have overrides.</p>}
      <ul class="list">
        {own.value?.keys.map((one) => (
          <li key={one.key}>
            <KeyLink of={{ name, key: one.key }} />
            <span>{describeValues(one.own)}</span>
          </li>
        ))}
      </ul>
      {own.value?.next_cursor && <Button onClick={own.loadMore}>Load more keys</Button>}
    </>
  );
}

function KeyPanel({ of, changed }: { readonly of: Key; readonly changed: () => void }) {
  const loaded = useLoaded('getLimit', of);
  const { value } = loaded;
  usePolling(loaded, value ? [value] : []);
  const title = useRef<HTMLHeadingElement>(null);
  useLayoutEffect(() => title.current?.focus(), []);
  const save = async (name: 'editLimit' | 'putLimit', values: object): Promise<void> => {
    const stored = await call(name, { ...of, ...values });
    notify(
      `${of.key || `Work in ${of.name} without a key`} now allows ${describeValues(stored.values)}.`,
    );
    go(pathTo('limits'));
    document.querySelector('h1')?.focus();
    changed();
  };
  const form = useForm(LIMIT_FIELDS, {
    prefix: 'limit-',
    subject: of,
    saved: value?.own ?? {},
    async send(values) {
      if (Object.keys(values).length > 0) return await save('editLimit', values);
      notify('Nothing was changed.');
      go(pathTo('limits'));
    },
  });
  const reset = useSubmit(() => save('putLimit', {}).then(form.reset));
  const problem = form.problem || reset.problem;
  const { concurrency: _, ...rateFields } = LIMIT_FIELDS;
  return (
    <form class="edit drawer limit-key" aria-labelledby="edit-title" onSubmit={form.submit}>
      <div class="section-head">
        <Link to={pathTo('limits')} class="button plain square back" label="Back to all limits">
          <Icon name="back" />
        </Link>
        <h2 id="edit-title" tabindex={-1} ref={title}>
          {of.name}: {of.key || '(no key)'}
        </h2>
      </div>
      <LoadStatus of={loaded} />
      {value && (
        <>
          <div>
            <Use of={value} />
          </div>
          <WaitList of={value} />
          <fieldset class="schedule-fields" aria-label="Overrides" disabled={!may('operate')}>
            <p>
              <b>Overrides.</b> Empty fields use the values from your code:{' '}
              {describeValues(value.declared)}. Reset clears all overrides and any debt.
            </p>
            <div class="pair">
              <FormFields
                form={form}
                fields={value.values.concurrency === null ? rateFields : LIMIT_FIELDS}
              />
            </div>
          </fieldset>
          <div class="send">
            {problem && <ProblemLine>{problem}</ProblemLine>}
            <NeedsScope to="change this" />
            {may('operate') && (
              <button type="submit" class="button primary">
                Save
              </button>
            )}
            <Link to={pathTo('limits')} class="button plain" onLeave={form.reset}>
              Close
            </Link>
            {may('operate') && (value.own || value.debt > 0) && (
              <button type="button" class="button plain" onClick={reset.submit}>
                Reset
              </button>
            )}
          </div>
        </>
      )}
    </form>
  );
}

function WaitList({ of: { waiting, oldest } }: { readonly of: LimitDocument }) {
  if (oldest.length === 0) return <p class="quiet">Nothing is waiting for this key.</p>;
  return (
    <div>
      <p>
        <b>{counted(waiting)} waiting.</b> The oldest:
      </p>
      <ul class="list">
        {oldest.map(({ job_id, queue, step, since }) => (
          <li key={`${job_id} ${step}`}>
            <span>
              <Link to={jobPath(job_id)} class="mono">
                {shortId(job_id)}
              </Link>{' '}
              in <Link to={pathTo('jobs', { queue })}>{queue}</Link>
              {step && `, step ${step}`}
            </span>
            <span class="quiet">{span(secondsSince(since, clock.value))}</span>
          </li>
        ))}
      </ul>
    </div>
  );
}

function describeValues({ units, per_ms, burst, concurrency }: StoredValues): string {
  const parts = [
    units && `${amount(units)} per ${describeValue(LIMIT_FIELDS.per_ms, per_ms)}`,
    burst && `a burst of ${amount(burst)}`,
    concurrency && `${amount(concurrency)} at once`,
  ];
  return parts.filter(Boolean).join(', ') || 'no limit';
}

function amount(value: number): string {
  return Number.isInteger(value) ? wholeNumber(value) : String(value);
}
