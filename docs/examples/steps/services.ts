/** Stubs for the clients of your bank, your mail service and your shop. They call the server at `SERVICES_URL`. */
import type { Env } from '../../../functions/package/index.ts';

interface Receipt {
  readonly id: string;
}

export const bank = (env: Env) => ({
  charge: (order: object, key: string) => call<Receipt>(env, 'charge', { ...order, key }),
  find: (key: string) => call<Receipt | null>(env, 'find', { key }),
  refund: (chargeId: string) => call<Receipt>(env, 'refund', { chargeId }),
});

export const mail = (env: Env) => ({
  send: (message: object, key: string) => call<Receipt>(env, 'send', { ...message, key }),
  find: (key: string) => call<Receipt | null>(env, 'find', { key }),
});

export const shop = (env: Env) => ({
  recipients: (orderId: string) => call<string[]>(env, 'recipients', { orderId }),
});

async function call<Answer>(env: Env, path: string, body: object): Promise<Answer> {
  const response = await fetch(new URL(path, env['SERVICES_URL']), {
    method: 'POST',
    body: JSON.stringify(body),
  });
  if (!response.ok) throw new Error(`${path} answered with status ${response.status}.`);
  return (await response.json()) as Answer;
}
