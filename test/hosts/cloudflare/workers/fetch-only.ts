/**
 * A control of `npm run bench -- worker-cost`. It makes the calls that a job needs, with no code of Leasehold and no driver:
 * one statement to add the job, and then a call of itself with two statements to claim and to complete it.
 */
interface Env {
  readonly DATABASE_URL: string;
}

export default {
  async fetch(request, env, context): Promise<Response> {
    if (request.url.endsWith('/empty')) return new Response('ok');
    await sendStatement(env);
    if (request.url.endsWith('/poke')) await sendStatement(env);
    if (request.url.endsWith('/run')) {
      const { default: self } = context.exports as { readonly default: Fetcher };
      await (await self.fetch('https://self/poke')).text();
    }
    return new Response('ok');
  },
} satisfies ExportedHandler<Env>;

async function sendStatement({ DATABASE_URL: url }: Env): Promise<void> {
  const response = await fetch(`http://${new URL(url).host}/sql`, {
    method: 'POST',
    headers: {
      'neon-connection-string': url,
      'neon-raw-text-output': 'true',
      'neon-array-mode': 'true',
    },
    body: JSON.stringify({ query: 'select 1', params: [] }),
  });
  if (!response.ok) throw new Error(await response.text());
  await response.json();
}
