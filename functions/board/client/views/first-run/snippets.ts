/** Every deployment has a handler for this type. Its queue has the same name. */
export const TEST_TYPE = 'leasehold.test';

/** Three ways to add a test job to the deployment at this address. */
export function snippetsFor(url: string) {
  return [
    {
      title: 'From any language',
      about: 'One HTTP request.',
      code: curlCommand(url, JSON.stringify({ type: TEST_TYPE, payload: { from: 'curl' } })),
    },
    {
      title: 'From TypeScript',
      about: 'Runs wherever fetch does.',
      code: `import { createClient } from 'leasehold/client';

const client = createClient({
  url: '${url}',
  token: process.env['LEASEHOLD_TOKEN'],
});
await client.enqueue('${TEST_TYPE}', { from: 'TypeScript' });`,
    },
    {
      title: 'In your own transaction',
      about: 'The job exists only if you commit. It starts when your app next wakes up.',
      code: `select leasehold.enqueue(
  leasehold.new_job_id(), '${TEST_TYPE}', '${TEST_TYPE}',
  '{"from":"SQL"}');`,
    },
  ] as const;
}

/** A shell command that adds the job with this JSON. */
export function curlCommand(url: string, json: string): string {
  return `curl ${url}/v1/jobs \\
  -H "authorization: Bearer $LEASEHOLD_TOKEN" \\
  -H "content-type: application/json" \\
  -d '${json.replaceAll("'", String.raw`\u0027`)}'`;
}
