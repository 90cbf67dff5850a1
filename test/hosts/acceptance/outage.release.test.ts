/** The alert for a database that is down, in real time, on the hosts that freeze or cancel what an invocation leaves behind. */
import { describe, expect, test } from 'vitest';

import { cloudflare } from '../support/cloudflare/host.ts';
import { useHost } from '../support/deploy.ts';
import type { Deployment } from '../support/host.ts';
import { lambdaHost } from '../support/lambda/host.ts';

const FIVE_MINUTES = { timeout: 300_000, interval: 8000 };

for (const host of [cloudflare, lambdaHost()])
  describe(`on ${host.name}`, { timeout: 660_000 }, () => {
    const deploy = useHost<Deployment>(host);

    test('onAlert hears that the database is down, and that it is back', async () => {
      const shop = await deploy({ alerts: true });
      const addAndCount = async (status: string): Promise<number> => {
        await shop.add({ type: 'email.send', name: 'mail', ms: 0 }).catch(() => undefined);
        return shop.observer.runs(`${status}/database`).length;
      };
      shop.proxy.setAway(true);
      await expect.poll(() => addAndCount('firing'), FIVE_MINUTES).toBeGreaterThan(0);
      shop.proxy.setAway(false);
      await expect.poll(() => addAndCount('resolved'), FIVE_MINUTES).toBeGreaterThan(0);
      await shop.finish();
    });
  });
