import type { Extension } from '../app/extension.ts';
import { openapiDocument } from '../http/openapi.ts';

/** The document for each address of the API. Anyone may ask for it, so each further request must cost no more than a copy. */
const DOCUMENTS = new Map<string, string>();

/**
 * Serves the OpenAPI document of the HTTP API at `/openapi.json`. Anyone may read it.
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
