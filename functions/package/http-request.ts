/** `leasehold/http-request`: a job that sends a signed request to a URL. */
export { httpRequest } from '../http-request.ts';
export type { HttpRequest, HttpRequestOptions } from '../http-request.ts';
