/** The HTTP endpoints for shared limits. They require a token for all queues, because any queue can use a limit. */
import * as z from 'zod';

import { getLimit, listLimitKeys, setLimit } from '../actions/limits.ts';
import { callValue } from '../database/call-sql.ts';
import { pageLimit } from '../lib/fields.ts';
import {
  limitCursor,
  limitDocument,
  limitKey,
  limitKeyPage,
  limitList,
  limitName,
  limitRequest,
} from '../limits/schemas.ts';
import { operation } from './operation.ts';

const ofOne = { queueCheck: 'all', params: { name: limitName }, errors: ['not_found'] } as const;

export const LIMIT_API = {
  listLimits: operation(
    {
      route: 'GET /v1/limits',
      summary: 'List limits',
      description:
        'Lists the limits that apps have declared, sorted by name, each with its ten busiest keys.',
      access: 'read',
      queueCheck: 'all',
      responses: { 200: { description: 'All limits.', body: limitList } },
    },
    async (_, { sql }) => ({
      body: await callValue<'list_limits', z.infer<typeof limitList>>(sql, 'list_limits', {}),
    }),
  ),
  getLimit: operation(
    {
      route: 'GET /v1/limits/:name',
      ...ofOne,
      summary: "Read a limit's key",
      description:
        "Returns the key's settings, usage and wait list. Omit `key` if the limit has no keys.",
      access: 'read',
      query: z.strictObject({ key: limitKey.optional() }),
      responses: { 200: { description: 'The key.', body: limitDocument } },
    },
    async ({ name, key = '' }, call) => ({ body: await getLimit(call, { name, key }) }),
  ),
  putLimit: operation(
    {
      route: 'PUT /v1/limits/:name',
      ...ofOne,
      summary: "Override or reset a key's settings",
      description:
        "The new settings also apply to jobs that are already waiting. An omitted rate or concurrency reverts to the value in the code, so sending only `key` resets the key. A reset also clears the key's debt.",
      access: 'operate',
      body: limitRequest,
      example: { key: 'acme', concurrency: 10 },
      responses: { 200: { description: 'The updated key.', body: limitDocument } },
    },
    async ({ name, key, ...values }, call) => ({
      body: await setLimit(call, { name, key }, values),
    }),
  ),
  editLimit: operation(
    {
      route: 'PATCH /v1/limits/:name',
      ...ofOne,
      summary: "Change some of a key's settings",
      description:
        "Like `putLimit`, but an omitted field stays as it is, so that a colleague's change to it is kept. Null reverts a field, and any debt stays. The values in the code complete a rate of which the key has only a part.",
      access: 'operate',
      body: limitRequest,
      example: { key: 'acme', concurrency: 10 },
      responses: { 200: { description: 'The updated key.', body: limitDocument } },
    },
    async ({ name, key, ...values }, call) => ({
      body: await setLimit(call, { name, key }, values, true),
    }),
  ),
  listLimitKeys: operation(
    {
      route: 'GET /v1/limits/:name/keys',
      ...ofOne,
      summary: 'List the keys that have overrides',
      description: 'Sorted by key.',
      access: 'read',
      query: z.strictObject({ limit: pageLimit, cursor: limitCursor }),
      responses: { 200: { description: 'A page of keys.', body: limitKeyPage } },
    },
    async (page, call) => ({ body: await listLimitKeys(call, page) }),
  ),
};
