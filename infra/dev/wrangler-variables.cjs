// `leasehold dev` loads this file into every Node process of the app, through NODE_OPTIONS. A Worker does not see the
// environment, and wrangler passes on only some of it. So this file gives wrangler our variables, however it is started.
const Module = require('node:module');

const { argv, env } = process;
const WRANGLER = /wrangler-dist[\\/]cli\.js$/;
// `dev` has set each name that the app has for its database. Wrangler reads those of Hyperdrive itself.
const databases = Object.keys(env).filter(
  (name) => env[name] === env.DATABASE_URL && !name.includes('_HYPERDRIVE_'),
);
const ours = [...databases, 'LEASEHOLD_DEV', 'LEASEHOLD_DEV_TOKEN', 'LEASEHOLD_URL']
  .filter((name) => env[name])
  .map((name) => [name, env[name]]);

// `wrangler dev` gets them as arguments. They are added inside the process, where the list of processes does not show them.
// In `wrangler deploy --env dev`, the word is the value of an option.
const isDev = argv.some((word, at) => word === 'dev' && !argv[at - 1]?.startsWith('-'));
if (WRANGLER.test(argv[1] ?? '') && isDev) {
  for (const [name, value] of ours) argv.push('--var', `${name}:${value}`);
}

// Cloudflare's Vite plugin and the adapters of frameworks use wrangler as a library. Both functions only serve local runs.
const { load } = Module.prototype;
Module.prototype.load = function (file) {
  load.call(this, file);
  if (!WRANGLER.test(file) || WRANGLER.test(argv[1] ?? '')) return;
  const wrangler = this.exports;
  this.exports = {
    ...wrangler,
    unstable_getMiniflareWorkerOptions: (...args) => {
      const result = wrangler.unstable_getMiniflareWorkerOptions(...args);
      const { workerOptions } = result;
      workerOptions.bindings = { ...workerOptions.bindings, ...Object.fromEntries(ours) };
      return result;
    },
    getPlatformProxy: async (...args) => {
      const proxy = await wrangler.getPlatformProxy(...args);
      return { ...proxy, env: { ...proxy.env, ...Object.fromEntries(ours) } };
    },
  };
};
