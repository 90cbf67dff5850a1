import { json } from 'node:stream/consumers';
import { startLoopbackServer } from '../../../support/loopback-server.ts';

export const RECIPIENTS = Array.from({ length: 100 }, (_, at) => `person-${at}`);

/**
 * The bank, the mail service and the shop of the order example. They do not drop repeats, so a second run shows.
 *
 * @param afterEffect runs before the caller gets its answer
 */
export async function startServices(afterEffect?: (count: number) => Promise<void>) {
  const effects: string[] = [];
  const receipts = new Map<unknown, object>();
  const answer = async (
    path: string,
    { key, orderId, to }: Record<string, string>,
  ): Promise<unknown> => {
    if (path === 'recipients') return RECIPIENTS;
    if (path !== 'find') {
      const count = effects.push([path, orderId, to].join(' ').trim());
      receipts.set(key, { id: `receipt-${count}` });
      await afterEffect?.(count);
    }
    return receipts.get(key) ?? null;
  };
  const server = await startLoopbackServer();
  server.serve((request, response) => {
    void json(request)
      .then((body) => answer(request.url?.slice(1) ?? '', body as Record<string, string>))
      .then(
        (body) => response.end(JSON.stringify(body)),
        () => response.destroy(),
      );
  });
  const reset = (): void => {
    effects.length = 0;
    receipts.clear();
  };
  return { url: server.url('/'), effects, reset, close: () => server.close() };
}
