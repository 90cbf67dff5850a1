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
        'The limits that apps have declared, sorted by name, each with its ten busiest keys.',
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
      summary: 'Read a key of a limit',
      description:
        'Its values, its use and its wait list. Leave `key` out for a limit that is used without one.',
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
      summary: 'Set or reset the values of a key',
      description:
        'They also apply to jobs that wait already. A rate or a concurrency that you leave out is as the code declares it, so `key` alone resets the key. That also clears its debt.',
      access: 'operate',
      body: limitRequest,
      example: { key: 'acme', concurrency: 10 },
      responses: { 200: { description: 'The key as it is now.', body: limitDocument } },
    },
    async ({ name, key, ...values }, call) => ({
      body: await setLimit(call, { name, key }, values),
    }),
  ),
  listLimitKeys: operation(
    {
      route: 'GET /v1/limits/:name/keys',
      ...ofOne,
      summary: 'List the keys that have their own values',
      description: 'Sorted by key.',
      access: 'read',
      query: z.strictObject({ limit: pageLimit, cursor: limitCursor }),
      responses: { 200: { description: 'A page of keys.', body: limitKeyPage } },
    },
    async (page, call) => ({ body: await listLimitKeys(call, page) }),
  ),
};
