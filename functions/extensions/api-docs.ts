import type { Extension } from '../app/extension.ts';
import { openapiDocument } from '../http/openapi.ts';

/** Caches the serialized document by API base path. The route is public, so repeated requests must be cheap. */
const DOCUMENTS = new Map<string, string>();

/**
 * Serves the HTTP API's OpenAPI document at `/openapi.json`, without authentication.
 *
 * @example leasehold({ jobs, use: [apiDocs] });
 */
export const apiDocs: Extension = {
  routes: [
    {
      method: 'GET',
      path: '/openapi.json',
      access: 'public',
      database: false,
      handle: (_, { mount }) => {
        const url = mount?.api || '/';
        const text =
          DOCUMENTS.get(url) ?? JSON.stringify({ ...openapiDocument(), servers: [{ url }] });
        DOCUMENTS.set(url, text);
        return new Response(text, { headers: { 'content-type': 'application/json' } });
      },
    },
  ],
};
