/**
 * What `ctx.signalUrl` points to. A POST answers the wait. A GET only shows a button, because mail scanners open every link.
 * The token in the path is the only credential, so the log has only the pattern of the route.
 */
import { html } from 'hono/html';

import { callRow } from '../../shared/database/call-sql.ts';
import { ensureSchema } from '../../shared/database/schema.ts';
import { afterCommit } from '../../shared/dispatch/dispatcher.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import { isJsonMediaType } from '../../shared/lib/http.ts';
import { parseJsonBytes } from '../../shared/lib/json.ts';
import { MAX_STEP_INPUT_BYTES } from '../../shared/lib/limits.ts';
import { readToken } from '../../shared/output/tokens.ts';
import type { SignalOutcome } from '../../shared/steps/types.ts';
import { readBody, TOKEN_BODY } from '../http/body.ts';
import type { Route, RouteContext } from '../http/route.ts';
import { boardPage } from './page.ts';

const ACTOR = 'signal URL';
const NOT_VALID = 'This link has expired, or is not complete.';
const route = {
  path: '/board/signal/:token',
  access: { kind: 'public' },
  database: false,
} as const;

export const signalPage: Route = {
  ...route,
  method: 'GET',
  handle: async (context, deps) => {
    const claims = await readToken(deps, 'signal', context.req.param('token') ?? '');
    if (claims === undefined)
      return await showPage(context, 'Not valid', html`<p>${NOT_VALID}</p>`, 404);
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
    const claims = await readToken(deps, 'signal', context.req.param('token') ?? '');
    if (claims === undefined) {
      if (isPerson) return await showPage(context, 'Not valid', html`<p>${NOT_VALID}</p>`, 404);
      throw new LeaseholdError('not_found', NOT_VALID);
    }
    const payload = await readPayload(context);
    await ensureSchema(deps.sql, deps.schema);
    const sent: { outcome: SignalOutcome; queue: string } = await callRow(deps.sql, 'signal', {
      job_id: claims.job,
      step: claims.step,
      name: claims.signal,
      payload,
      signal_id: deps.ids.uuidv7(),
      actor: ACTOR,
      autocommit: true,
    });
    const isTaken = sent.outcome === 'woken' || sent.outcome === 'buffered';
    if (isTaken) deps.feed.changed();
    if (sent.outcome === 'woken') afterCommit(deps, { queues: [sent.queue] });
    // A sender repeats a callback until it gets a success. So one that comes again or late gets a 200 too.
    if (!isPerson) return context.json({ outcome: isTaken ? 'accepted' : 'ended' });
    return await (isTaken
      ? showPage(context, 'Thank you', html`<p>Your answer is saved. You can close this page.</p>`)
      : showPage(
          context,
          'Too late',
          html`<p>This was answered already, or its time is over.</p>`,
        ));
  },
};

/** Returns the body as JSON text: JSON as it is, a form as an object, and anything else as a text. Undefined without a body. */
async function readPayload(context: RouteContext): Promise<string | undefined> {
  context.set('bodyLimit', { ...TOKEN_BODY, maxBytes: MAX_STEP_INPUT_BYTES });
  const bytes = await readBody(context);
  if (bytes.length === 0) return undefined;
  const type = context.req.header('content-type') ?? '';
  if (isJsonMediaType(type)) {
    const json = parseJsonBytes(bytes);
    if (json.ok) return JSON.stringify(json.value);
    throw new LeaseholdError('invalid_json', 'The body is not valid JSON.', {
      problems: json.problems,
    });
  }
  const text = new TextDecoder().decode(bytes);
  const isForm = type.toLowerCase().startsWith('application/x-www-form-urlencoded');
  return JSON.stringify(isForm ? Object.fromEntries(new URLSearchParams(text)) : text);
}

async function showPage(
  context: RouteContext,
  title: string,
  content: ReturnType<typeof html>,
  status: 200 | 404 = 200,
): Promise<Response> {
  const body = html`<main class="door">
    <h1>${title}</h1>
    ${content}
  </main>`;
  const response = await boardPage(context, { title, body }, status);
  response.headers.set('referrer-policy', 'no-referrer');
  response.headers.set('x-robots-tag', 'noindex');
  return response;
}
