/** The calls that extensions add. They have their own file, so that other apps don't bundle them. */
import * as z from 'zod';

import { stating } from '../json/parse-with.ts';
import { DATABASE_ERRORS } from './operation.ts';
import type { Api } from './operation.ts';
import { open } from './service.ts';

/** The description of the API itself, for people and programs. */
export const DOCS_API = {
  openapi: {
    ...open,
    summary: 'Read this document',
    description: 'OpenAPI 3.1, for programs.',
    answers: { 200: { description: 'The document.', mediaType: 'application/json' } },
  },
  docs: {
    ...open,
    summary: 'Read this document as a web page',
    description: 'For people. The page has no scripts.',
    answers: { 200: { description: 'The page.', mediaType: 'text/html' } },
  },
} as const satisfies Api;

/** The numbers of this deployment, for a monitoring system. */
export const METRICS_API = {
  readMetrics: {
    summary: 'Read all metrics, for Prometheus',
    description:
      'Queries the database only if something has changed since the last query, or once an hour on some platforms. So monitoring does not keep the database awake. With `fresh=1` the call always queries. Ages are calculated for the moment of the call.',
    access: 'read',
    queueCheck: 'all',
    database: false,
    query: z.strictObject({ fresh: z.literal('1', stating('must be 1')).optional() }),
    answers: { 200: { description: 'The metrics.', mediaType: 'text/plain' } },
    errors: DATABASE_ERRORS,
  },
} as const satisfies Api;
