import { httpRequest } from '../package/http-request.ts';

/** Without `WEBHOOK_HOSTS`, it calls no host. */
const sendWebhook = httpRequest(
  (env) => ({
    secrets: env['WEBHOOK_SECRETS']?.split(' ') ?? [],
    allowedHosts: env['WEBHOOK_HOSTS']?.match(/\S+/g) ?? [],
  }),
  { queue: 'http', lease: '30 s' },
);

/** The jobs of the service. Write each one in its own file in this folder, and add it here. */
export const JOBS = [sendWebhook];
