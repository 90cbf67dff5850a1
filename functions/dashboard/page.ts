/**
 * What all pages of the dashboard share. A proxy may serve them under another path, which no header reliably tells. So pages,
 * forms and redirects name only relative addresses.
 */
import { html } from 'hono/html';
import type { ContentfulStatusCode } from 'hono/utils/http-status';

import type { RouteContext } from '../http/route.ts';

/** Load only files of this origin, never run text as code, and let no other site show the page in a frame. */
const POLICY = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "img-src 'self' data:",
  "connect-src 'self'",
  "base-uri 'none'",
  "form-action 'self'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
  "trusted-types 'none'",
].join('; ');

type Html = ReturnType<typeof html>;

/** Renders a page of the dashboard, with the headers that all its pages need. */
export function dashboardPage(
  context: RouteContext,
  page: { readonly title: string; readonly head?: Html; readonly body: Html },
  status: ContentfulStatusCode = 200,
): Response | Promise<Response> {
  context.header('content-security-policy', POLICY);
  context.header('referrer-policy', 'same-origin');
  context.header('cross-origin-opener-policy', 'same-origin');
  return context.html(
    html`<!doctype html>
      <html lang="en">
        <head>
          <meta charset="utf-8" />
          <meta name="viewport" content="width=device-width, initial-scale=1" />
          <meta name="color-scheme" content="light dark" />
          <title>${page.title}</title>
          <link rel="icon" href="data:," />
          <link rel="stylesheet" href="${toAssetAddress(context, 'dashboard.css')}" />
          ${page.head}
        </head>
        <body>
          ${page.body}
        </body>
      </html> `,
    status,
  );
}

/** Returns the address of the script or the style, relative to the requested page. */
export function toAssetAddress(context: RouteContext, name: string): string {
  // From `/ops/queue`, no relative path leads below it without naming `queue`. A query does.
  if (countPathParts(context) === 0) return `?asset=${name}`;
  return `${'../'.repeat(context.req.path.split('/').length - 3)}assets/${name}`;
}

/** How many parts of the requested path come after the dashboard's own address: 2 for `/jobs/1`. */
export function countPathParts(context: RouteContext): number {
  return context.req.path.split('/').filter(Boolean).length - 1;
}
