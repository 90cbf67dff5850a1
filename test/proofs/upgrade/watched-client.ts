import type { ClientOptions } from '../../../shared/client/connection.ts';
import type { Ledger } from './ledger.ts';

/**
 * The client of one release, connected to any running Worker. The client retries by itself; this function counts the
 * retries and records the other errors as faults.
 */
export function watchedClient<Client>(
  create: (options: ClientOptions) => Client,
  token: string,
  url: () => string,
  ledger: Ledger,
): Client {
  return create({
    url: 'http://leasehold.invalid',
    token,
    fetch: async (request) => {
      const { pathname, search } = new URL(request.url);
      try {
        const response = await fetch(new Request(`${url()}${pathname}${search}`, request));
        if (response.status === 503) ledger.retry('answer 503');
        else if (response.status >= 500) {
          ledger.fault(
            `${ledger.phase}: ${request.method} ${pathname} was answered with ${response.status}`,
          );
        }
        return response;
      } catch (error) {
        const { cause } = error as { readonly cause?: { readonly code?: string } };
        if (!request.signal.aborted) ledger.retry(`no answer, ${cause?.code ?? String(error)}`);
        throw error;
      }
    },
  });
}
