/**
 * The routes behind `ctx.signalUrl`. A POST sends the signal that the job is waiting for. A GET only shows a confirmation button,
 * because email scanners open every link.
 *
 * Anyone who has the token in the path can send the signal, so we log the route pattern instead of the actual path.
 */
import { html } from 'hono/html';

import { checkRate } from '../../shared/api/access.ts';
import { isOwnAppId, readAppId } from '../../shared/database/app-id.ts';
import { callRow } from '../../shared/database/call-sql.ts';
import { ensureSchema } from '../../shared/database/schema.ts';
import { afterCommit } from '../../shared/dispatch/wake-ups.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import { isJsonMediaType } from '../../shared/lib/http.ts';
import { isExactJsonNumber, parseJsonString, utf8Bytes } from '../../shared/lib/json.ts';
import { MAX_PAYLOAD_BYTES } from '../../shared/lib/limits.ts';
import { takePermit } from '../../shared/lib/permits.ts';
import { readToken } from '../../shared/output/tokens.ts';
import type { SignalRow } from '../../shared/steps/types.ts';
import { readBody, TOKEN_BODY } from '../http/body.ts';
import type { Route, RouteContext } from '../http/route.ts';
import { dashboardPage } from './page.ts';

const ACTOR = 'signal URL';
const NOT_VALID = 'This link has expired, is incomplete, or belongs to another app.';
const USED = 'This link was used several times in the last hour. Only the first answer counts.';
/**
 * How many times per hour a signal URL may reach the database, counted in each process. A URL only delivers its signal once, but
 * without this limit, anyone who has it could keep causing queries for up to 90 days.
 */
const USES = { max: 5, ms: 3_600_000 };

const route = {
  path: '/dashboard/signal/:token',
  access: 'public',
  database: false,
} as const;

export const signalPage: Route = {
  ...route,
  method: 'GET',
  handle: async (context, deps) => {
    const claims = await readToken(deps, 'signal', context.req.param('token') ?? '');
    // Checking that the token belongs to this app needs the database. If the database is down, show the page anyway, which is
    // safe because a GET changes nothing.
    if (claims === undefined || !(await isOwnAppId(deps, claims.app, true).catch(() => true)))
      return await showPage(context, 'Invalid link', html`<p>${NOT_VALID}</p>`, 404);
    const form = html`<p>Nothing has happened yet. Send your answer with this button.</p>
      <form method="post">
        <button type="submit" class="button primary">Confirm: ${claims.signal}</button>
      </form>`;
    return await showPage(context, 'Please confirm', form);
  },
};

export const sendSignal: Route = {
  ...route,
  method: 'POST',
  idempotencyKey: 'ignored',
  handle: async (context, deps) => {
    const isPerson = context.req.header('accept')?.startsWith('text/html') === true;
    const token = context.req.param('token') ?? '';
    const claims = await readToken(deps, 'signal', token);
    const reject = async (): Promise<Response> => {
      if (isPerson) return await showPage(context, 'Invalid link', html`<p>${NOT_VALID}</p>`, 404);
      throw new LeaseholdError('not_found', NOT_VALID);
    };
    if (claims === undefined) return await reject();
    await checkRate(deps, { actor: `signal:${claims.job}`, method: 'POST', route: route.path });
    const payload = await readPayload(context);
    await ensureSchema(deps.sql, deps.schema);
    const giveBack = takePermit(deps.config, token, deps.clock.now(), USES);
    // Respond with 429 if this URL has been used too often. We can't just say that the job has ended without asking the database,
    // because the job may have been retried and be waiting for the signal again.
    if (!giveBack) {
      if (isPerson) return await showPage(context, 'Already used', html`<p>${USED}</p>`, 429);
      throw new LeaseholdError('rate_limited', USED, { retryAfterSeconds: USES.ms / 1000 });
    }
    const fail = (error: unknown): never => {
      giveBack(); // Don't count a database error against the URL's rate limit.
      throw error;
    };
    // Check that the token belongs to this app. Don't rely on a cached app id, because a signal can't be taken back.
    if (claims.app !== (await readAppId(deps).catch(fail))) return await reject();
    const sent = await callRow<'signal', SignalRow>(deps.sql, 'signal', {
      job_id: claims.job,
      step: claims.step,
      name: claims.signal,
      payload,
      signal_id: deps.ids.uuidv7(),
      actor: ACTOR,
      autocommit: true,
    }).catch(fail);
    const isTaken = sent.outcome === 'woken' || sent.outcome === 'buffered';
    if (isTaken) deps.feed.changed();
    if (sent.is_due) afterCommit(deps, { queues: [sent.queue] });
    // Respond with 200 even to a duplicate or late callback, because senders keep retrying until they get a success.
    if (!isPerson) return context.json({ outcome: isTaken ? 'accepted' : 'ended' });
    return await (isTaken
      ? showPage(context, 'Thank you', html`<p>Your answer was saved. You can close this page.</p>`)
      : showPage(
          context,
          'Too late',
          html`<p>This request has already been answered or has expired.</p>`,
        ));
  },
};

/** Returns the request body as a JSON string, or undefined if the body is empty. */
async function readPayload(context: RouteContext): Promise<string | undefined> {
  context.set('bodyLimit', { ...TOKEN_BODY, maxBytes: MAX_PAYLOAD_BYTES });
  const bytes = await readBody(context);
  if (bytes.length === 0) return undefined;
  const text = new TextDecoder().decode(bytes).replaceAll('\0', '\ufffd');
  const payload = JSON.stringify(parseCallback(text, context.req.header('content-type') ?? ''));
  if (utf8Bytes(payload) <= MAX_PAYLOAD_BYTES) return payload;
  throw new LeaseholdError(
    'body_too_large',
    `As JSON, the body is larger than ${MAX_PAYLOAD_BYTES} bytes.`,
  );
}

/** Matches a JSON string or number. The closing quote is optional, so that matching takes linear time even if it is missing. */
const STRING_OR_NUMBER = /"(?:[^"\\]|\\.)*"?|-?\d[-+.\deE]*/gs;

/**
 * Parses the body that a third party posted to a signal URL. Any body is accepted, because the app can't control what a vendor
 * sends.
 * - Form data becomes an object.
 * - JSON is parsed, but numbers that would lose precision become strings.
 * - Anything else, including JSON that can't be stored exactly, is kept as plain text.
 */
function parseCallback(text: string, type: string): unknown {
  if (type.toLowerCase().startsWith('application/x-www-form-urlencoded'))
    return Object.fromEntries(new URLSearchParams(text.replaceAll('%00', '%EF%BF%BD')));
  if (!isJsonMediaType(type)) return text;
  const json = parseJsonString(
    text.replace(STRING_OR_NUMBER, (part) =>
      part.startsWith('"') || isExactJsonNumber(part) ? part : `"${part}"`,
    ),
  );
  return json.ok ? json.value : text;
}

async function showPage(
  context: RouteContext,
  title: string,
  content: ReturnType<typeof html>,
  status: 200 | 404 | 429 = 200,
): Promise<Response> {
  const body = html`<main class="door">
    <h1>${title}</h1>
    ${content}
  </main>`;
  const response = await dashboardPage(context, { title, body }, status);
  response.headers.set('referrer-policy', 'no-referrer');
  response.headers.set('x-robots-tag', 'noindex');
  return response;
}
