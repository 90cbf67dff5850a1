import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { Webhook } from 'standardwebhooks';

const webhook = new Webhook(process.env['WEBHOOK_KEY']!); // one of the job's `secrets`

createServer(async (request, response) => {
  const body = await text(request);
  try {
    webhook.verify(body, request.headers as Record<string, string>);
  } catch {
    response.writeHead(401).end(); // not from your app: the job would be dead, so check the key
    return;
  }
  const job = { id: request.headers['webhook-id'], body: JSON.parse(body) as unknown };
  console.log('got', JSON.stringify(job)); // your work goes here. The same id can come twice
  response.end('done'); // any 2xx ends the job, and a 5xx repeats it later
}).listen(Number(process.env['PORT'] ?? 4000));
