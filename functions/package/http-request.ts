/** `leasehold/http-request`: a job that sends a signed request to a URL, or to a customer's endpoint. */
export { checkUrl, httpRequest } from '../http-request.ts';
export type {
  Endpoint,
  EndpointOptions,
  EndpointRequest,
  HttpRequest,
  HttpRequestOptions,
  UrlCheck,
} from '../http-request.ts';
