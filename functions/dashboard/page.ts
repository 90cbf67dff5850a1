/**
 * The HTML layout and headers shared by all dashboard pages. A proxy may serve the pages under a different path, and no request
 * header reliably reveals that path. So all pages, forms and redirects use relative URLs.
 */
import { html } from 'hono/html';
import type { ContentfulStatusCode } from 'hono/utils/http-status';

import type { RouteContext } from '../http/route.ts';

/** The Content Security Policy. It only allows same-origin resources, and blocks inline scripts, `eval` and framing. */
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

/** Renders a dashboard page and sets its security headers. */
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

/** Returns the URL of the script or stylesheet, relative to the requested page. */
export function toAssetAddress(context: RouteContext, name: string): string {
  // On the root page, request the asset with a query parameter, because we can't build a relative path. If the dashboard is at
  // `/ops/queue`, that path would be `queue/assets/…`. But behind a proxy, we can't see that the browser's URL ends in `queue`.
  if (countPathParts(context) === 0) return `?asset=${name}`;
  return `${'../'.repeat(new URL(context.req.url).pathname.split('/').length - 3)}assets/${name}`;
}

/** Counts the path segments after the dashboard's root. For example, `/jobs/1` has 2. */
export function countPathParts(context: RouteContext): number {
  return context.req.path.split('/').filter(Boolean).length - 1;
}

/**
 * Returns true if the page's URL ends with a slash, as on a site with Next.js's `trailingSlash`.
 * The router ignores it, but a browser then resolves relative URLs one level deeper.
 */
export function hasTrailingSlash(context: RouteContext): boolean {
  return new URL(context.req.url).pathname.endsWith('/');
}
