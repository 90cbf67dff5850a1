/** Plays the shop's own services. Yours must also check that the order belongs to the owner of the chat. */
export type Order = { order: string; item: string; cents: number };

export async function findOrder(order: string): Promise<Order> {
  if (order === '2001') return { order, item: 'Iron kettle', cents: 18_000 };
  return { order, item: 'Blue teapot', cents: 3400 };
}

/** A crash during this call repeats it, with the same key. So your payment service can count it once. */
export async function payBack(_refund: { order: string; cents: number; idempotencyKey: string }) {}
