import {
  ProtocolError,
  ProtocolErrorCode,
  ResourceNotFoundError,
} from '@modelcontextprotocol/server';
import type {
  ReadResourceResult,
  Resource,
  ResourceTemplateType,
} from '@modelcontextprotocol/server';

import { toCallRequest } from '../../shared/api/calls.ts';
import { MAX_PAGE_SIZE } from '../../shared/lib/limits.ts';
import type { ApiRequest, CallApi } from './api-call.ts';
import { toRejection } from './tool.ts';

const JSON_TYPE = 'application/json';

/** Resources with a fixed URI. */
export const RESOURCES: readonly Resource[] = [
  {
    uri: 'leasehold://queues',
    name: 'queues',
    title: 'Queues',
    description: 'The queues that your token may use, with their settings.',
    mimeType: JSON_TYPE,
  },
];

/** Resources whose URI contains a job id. */
export const RESOURCE_TEMPLATES: readonly ResourceTemplateType[] = [
  {
    uriTemplate: 'leasehold://jobs/{job_id}',
    name: 'job',
    title: 'One job',
    description:
      'Everything about one job: payload, state, holder, progress, attempts with errors, result.',
    mimeType: JSON_TYPE,
  },
  {
    uriTemplate: 'leasehold://jobs/{job_id}/history',
    name: 'job-history',
    title: 'History of one job',
    description: "The first events in the job's history: what happened, when, and who did it.",
    mimeType: JSON_TYPE,
  },
];

/** Returns the API request for a resource URI, or undefined if the URI is unknown. */
function requestFor(uri: string): ApiRequest | undefined {
  if (uri === 'leasehold://queues') return toCallRequest('listQueues', {});
  const [, jobId, history] = /^leasehold:\/\/jobs\/([0-9a-f-]{36})(\/history)?$/i.exec(uri) ?? [];
  if (jobId === undefined) return undefined;
  return history === undefined
    ? toCallRequest('getJob', { id: jobId })
    : toCallRequest('getJobHistory', { id: jobId, limit: MAX_PAGE_SIZE });
}

/** @throws {ProtocolError} when the resource does not exist, or the API rejects the call */
export async function readResource(callApi: CallApi, uri: string): Promise<ReadResourceResult> {
  const request = requestFor(uri);
  if (request === undefined) throw new ResourceNotFoundError(uri, 'No resource has this URI.');
  const { status, body } = await callApi(request);
  const { detail } = body;
  const message = typeof detail === 'string' ? detail : 'The resource cannot be read.';
  if (status === 404) throw new ResourceNotFoundError(uri, message);
  if (status >= 400) {
    const { InternalError, InvalidRequest } = ProtocolErrorCode;
    const code = status < 500 ? InvalidRequest : InternalError;
    throw new ProtocolError(code, message, { uri, ...toRejection(body) });
  }
  return { contents: [{ uri, mimeType: JSON_TYPE, text: JSON.stringify(body) }] };
}
