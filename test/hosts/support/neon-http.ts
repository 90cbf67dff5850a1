/** The shop with `database: neonOverHttp`, on a host that runs Node. Our SQL endpoint stands in for Neon's proxy. */
import { startSqlEndpoint } from '../../support/sql-endpoint.ts';
import { readShop, SHOP_PACKAGES, type Host, type OtherApp } from './host.ts';

/** The driver is chosen by the host name. No server has this one, so a shop that used `pg` would fail. */
const NEON_HOST = 'ep-shop.invalid.neon.tech';

export function withNeonOverHttp(createHost: (app: OtherApp) => Host): Host {
  const host = createHost({
    packages: [...SHOP_PACKAGES, '@neondatabase/serverless'],
    code: `
      import { neonConfig } from '@neondatabase/serverless';
      import { neonOverHttp } from 'leasehold/neon';
      neonConfig.fetchEndpoint = process.env.NEON_ENDPOINT;
      ${readShop().replace('...settings.options,', '$& database: neonOverHttp,')}`,
  });
  return {
    ...host,
    name: `${host.name}, with Neon over HTTP`,
    install: async () => {
      const installation = await host.install();
      return {
        remove: () => installation.remove(),
        start: async (settings) => {
          const url = new URL(settings.databaseUrl);
          const endpoint = await startSqlEndpoint({
            upstream: { host: url.hostname, port: Number(url.port) },
          });
          url.hostname = NEON_HOST;
          const variables = { ...settings.variables, NEON_ENDPOINT: endpoint.url };
          try {
            const deployed = await installation.start({
              ...settings,
              databaseUrl: url.href,
              variables,
            });
            return { ...deployed, stop: () => deployed.stop().then(() => endpoint.close()) };
          } catch (error) {
            await endpoint.close();
            throw error;
          }
        },
      };
    },
  };
}
