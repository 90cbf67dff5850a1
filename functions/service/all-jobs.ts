import { httpRequest } from '../package/http-request.ts';

/** The webhook job. It can only call the hosts listed in `WEBHOOK_HOSTS`, so it sends nothing if that variable is unset. */
const sendWebhook = httpRequest(
  (env) => ({
    secrets: env['WEBHOOK_SECRETS']?.split(' ') ?? [],
    allowedHosts: env['WEBHOOK_HOSTS']?.match(/\S+/g) ?? [],
  }),
  { queue: 'http', lease: '30 s' },
);

/** The service's jobs. To add a job, define it in its own file in this folder and list it here. */
export const JOBS = [sendWebhook];
