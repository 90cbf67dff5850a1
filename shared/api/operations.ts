/**
 * A list of all endpoints, for the OpenAPI document and the CLI. Apps don't import this file, because it would pull in the
 * metrics code.
 */
import { METRICS_API } from './metrics.ts';
import type { Method, Operation } from './operation.ts';
import { SUBJECTS } from './subjects.ts';

/** An endpoint with all the details that the OpenAPI document needs. */
export interface DescribedCall extends Operation {
  readonly id: string;
  readonly method: Method;
  /** The path in OpenAPI syntax, such as `/v1/jobs/{id}`. */
  readonly path: string;
  readonly tag: string;
}

/** All endpoints, in the order that they appear in the OpenAPI document. */
export const OPERATIONS: readonly DescribedCall[] = Object.entries({
  ...SUBJECTS,
  Metrics: METRICS_API,
}).flatMap(([tag, api]) =>
  Object.entries<Operation>(api).map(([id, operation]) => {
    const [method, path] = operation.route.split(' ') as [Method, string];
    return { ...operation, id, method, path: path.replaceAll(/:(\w+)/g, '{$1}'), tag };
  }),
);
