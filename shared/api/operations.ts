/** All calls in one list, for the OpenAPI document and the command line. The app doesn't load it, because it brings the metrics. */
import { METRICS_API } from './metrics.ts';
import type { Method, Operation } from './operation.ts';
import { SUBJECTS } from './subjects.ts';

/** A call with everything that the document says about it. */
export interface DescribedCall extends Operation {
  readonly id: string;
  readonly method: Method;
  /** OpenAPI path, `/v1/jobs/{id}`. */
  readonly path: string;
  readonly tag: string;
}

/** Every call of the API, in the order of the document. */
export const OPERATIONS: readonly DescribedCall[] = Object.entries({
  ...SUBJECTS,
  Metrics: METRICS_API,
}).flatMap(([tag, api]) =>
  Object.entries<Operation>(api).map(([id, operation]) => {
    const [method, path] = operation.route.split(' ') as [Method, string];
    return { ...operation, id, method, path: path.replaceAll(/:(\w+)/g, '{$1}'), tag };
  }),
);
