/** The service in workerd, with a shard router as its database. */
import { afterAll, beforeAll, expect, inject, test } from 'vitest';
import { setUpRouter } from '../../../../infra/router/set-up-router.ts';
import { serviceSuite, useReceiver } from '../../acceptance/service-suite.ts';
import { createApi, type Api } from '../../support/api.ts';
import { serviceOnCloudflare } from '../../support/cloudflare/host.ts';
import { checkDatabases } from '../support/check-databases.ts';
import { startCluster, type Cluster } from '../support/cluster.ts';
import { withRouter } from '../support/with-router.ts';

const receiver = await useReceiver();

withRouter('through a shard router, in workerd', () => {
  const cleanup = new AsyncDisposableStack();
  let cluster: Cluster;
  let api: Api;
  beforeAll(async () => {
    cluster = cleanup.adopt(await startCluster(), (started) => started.close());
    const place = { operated: 'second', 'leasehold.test': 'second' };
    await setUpRouter({ ...cluster.addresses, place });
    const service = await serviceOnCloudflare(inject('worker')).install();
    cleanup.defer(() => service.remove());
    const { variables } = receiver;
    const host = await service.start({
      databaseUrl: cluster.router.pgUrl,
      observerUrl: '',
      variables,
    });
    cleanup.defer(() => host.stop());
    api = createApi(host);
  });
  afterAll(() => cleanup.disposeAsync());

  serviceSuite(async () => ({ api }), receiver);

  test('those jobs have run in both databases, without a fault', async () => {
    const { faults, reports } = await checkDatabases([cluster.home, cluster.second]);
    expect(faults).toEqual([]);
    expect(reports['home']?.succeeded).toBeGreaterThan(0);
    expect(reports['second']?.succeeded).toBeGreaterThan(0);
  });
});
