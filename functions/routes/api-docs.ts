import { DOCS_API } from '../../shared/api/extensions.ts';
import { openapiDocument } from '../../shared/openapi/document.ts';
import { PAGE_STYLE } from '../../shared/openapi/page-style.ts';
import { openapiPage } from '../../shared/openapi/page.ts';
import type { Extension } from '../extension.ts';
import { implement } from '../implement.ts';
import { PROBLEMS } from '../middleware/problem.ts';

const routes = implement(DOCS_API, {
  openapi: (_, { contract, mount }) => {
    const servers = [{ url: mount?.api || '/' }];
    contract.document ??= JSON.stringify({ ...openapiDocument(PROBLEMS), servers });
    return new Response(contract.document, { headers: { 'content-type': 'application/json' } });
  },

  // A static page that loads nothing and runs no script.
  docs: async (_, { contract }) => {
    contract.page ??= openapiPage(openapiDocument(PROBLEMS));
    return new Response(contract.page, {
      headers: {
        'content-type': 'text/html; charset=UTF-8',
        'content-security-policy': await docsPolicy(),
        'referrer-policy': 'no-referrer',
      },
    });
  },
});

/**
 * Shows the description of the HTTP API: at `/docs` for people, and at `/openapi.json` for programs.
 *
 * @example leasehold({ jobs, use: [apiDocs] });
 */
export const apiDocs: Extension = { routes };

/** Allows the page's only style element, by its hash. Everything else is forbidden, also showing the page in a frame. */
async function docsPolicy(): Promise<string> {
  const digest = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(PAGE_STYLE));
  const hash = btoa(String.fromCodePoint(...new Uint8Array(digest)));
  return [
    "default-src 'none'",
    `style-src 'sha256-${hash}'`,
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
  ].join('; ');
}
