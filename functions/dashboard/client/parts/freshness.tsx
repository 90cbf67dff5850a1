/** Says how old the page is, and keeps it from claiming more than it knows. */
import {
  clock,
  connection,
  isStale,
  overview,
  overviewFailure,
  reloadAll,
} from '../dashboard-state.ts';
import { describe } from '../problem.ts';
import { secondsSince } from './format.ts';
import { Button, Moment } from './parts.tsx';

/** An idle app isn't polled, so that its database can sleep. After this long, we show the age. */
const FRESH_SECONDS = 60;

const CONNECTION_WORDS = {
  live: 'Live',
  connecting: 'Connecting …',
  lost: 'Connection lost',
  paused: 'Updates paused',
};

/** The sidebar's word for how current the page is. */
export function LiveStatus() {
  const state = connection.value;
  return isStale.value && state !== 'lost' ? (
    <output class="live">Not up to date</output>
  ) : (
    <output class={`live is-${state}`}>{CONNECTION_WORDS[state]}</output>
  );
}

/** Stands above every page while its data can't be read. */
export function StaleBanner() {
  if (!isStale.value) return null;
  const failure = overviewFailure.value;
  const at = overview.value?.at;
  return (
    <div class="reminders" role="alert">
      <p class="note watch">
        <b>This page is out of date.</b>
        <span>
          {failure === undefined ? 'The server cannot be reached.' : describe(failure).what}{' '}
          {at && (
            <>
              The last check was at <Moment at={at} />.{' '}
            </>
          )}
          We keep trying.
        </span>
        <Button class="link" onClick={reloadAll}>
          Check now
        </Button>
      </p>
    </div>
  );
}

/** Dates a verdict on the queues' health, unless it is new. */
export function VerdictAge() {
  const at = overview.value?.at;
  if (!at || isStale.value) return null;
  if (connection.value !== 'paused' && secondsSince(at, clock.value) < FRESH_SECONDS) return null;
  return (
    <span class="quiet">
      {' '}
      As of <Moment at={at} />.
    </span>
  );
}

/** Returns the words for good news, or says that we can't tell. */
export function ifCurrent(words: string): string {
  return isStale.value ? 'State unknown' : words;
}
