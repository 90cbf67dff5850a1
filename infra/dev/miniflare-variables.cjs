// `leasehold dev` preloads this file into each of the app's Node processes through NODE_OPTIONS. cloudflare.ts has the overview.
//
// Cloudflare's tools read a Worker's variables from several places, and each tool has its own order of precedence. But they all
// pass the result to Miniflare, so we change Miniflare's options. No build and no deploy reads those options.
const childProcess = require('node:child_process');
const Module = require('node:module');

/** A `Handover` from cloudflare.ts. We read it now, because a tool may replace `process.env` later. */
const handover = JSON.parse(process.env.LEASEHOLD_DEV_WORKERS || 'null');

const { load } = Module.prototype;
Module.prototype.load = function (file) {
  load.call(this, file);
  if (!/[\\/]miniflare[\\/]dist[\\/]/.test(file) || !this.exports?.Miniflare) return;
  class Miniflare extends this.exports.Miniflare {
    constructor(options) {
      super(withOurVariables(options));
      skipGuard(file);
    }
    setOptions(options) {
      return super.setOptions(withOurVariables(options));
    }
  }
  this.exports = { ...this.exports, Miniflare };
};

/** Returns a copy of Miniflare's options. The tool may reuse its own objects for a build, so we must not change them. */
function withOurVariables(options) {
  if (handover === null)
    throw new Error(
      'The variables of "leasehold dev" did not reach this process, so its Worker could connect to the database in your .dev.vars. If a tool filters environment variables, let LEASEHOLD_* through (Turborepo: "passThroughEnv").',
    );
  const workers = options.workers ?? [options];
  const databases = findAppDatabases(workers.flatMap(listUrls));
  const changed = workers.map((worker) => changeWorker(worker, databases));
  return options.workers ? { ...options, workers: changed } : changed[0];
}

/**
 * Lists the Postgres URLs in a Worker's variables and Hyperdrive bindings. In the Miniflare of our oldest wrangler, these are in
 * `bindings` and `hyperdrives`. Later versions have them all in `config.env`.
 */
function listUrls({ config, bindings, hyperdrives }) {
  const toUrls = (values, isHyperdrive) =>
    Object.entries(values ?? {}).map(([name, url]) => ({ name, url, isHyperdrive }));
  const all = Object.entries(config?.env ?? {}).map(([name, binding]) => ({
    name,
    url: binding.type === 'hyperdrive' ? binding.dev?.connectionString : binding.value,
    isHyperdrive: binding.type === 'hyperdrive',
  }));
  return [...all, ...toUrls(bindings, false), ...toUrls(hyperdrives, true)]
    .map((one) => ({ ...one, address: toAddress(one.url) }))
    .filter(({ url, address, isHyperdrive }) => address || (isHyperdrive && url === undefined));
}

/**
 * Returns the names and the addresses that mean the app's database. `dev` has only read the usual files, so this applies the rules
 * of app-database.ts to what the tool has really loaded, such as `vars`, `.dev.vars.staging`, or the files of a second Worker.
 */
function findAppDatabases(urls) {
  const { variables, redirect } = handover;
  if (!redirect) return { names: new Set(), addresses: new Set() };
  const others = redirect.others.map(toAddress);
  const candidates = urls.filter(({ name }) => !new RegExp(redirect.disposable).test(name));
  const count = (values) => new Set(values).size;
  const hyperdrives = count(candidates.filter((one) => one.isHyperdrive).map(({ name }) => name));
  const usual = candidates.filter(({ name, address, isHyperdrive }) =>
    isHyperdrive
      ? getHyperdriveUrl(name) || (hyperdrives === 1 && !others.includes(address))
      : name in variables || new RegExp(redirect.usualName).test(name),
  );
  const isOnlyDatabase =
    usual.length + redirect.replaced.length + others.length === 0 &&
    count(candidates.map(({ address }) => address)) === 1;
  const known = isOnlyDatabase ? candidates : usual;
  const addresses = [...redirect.replaced.map(toAddress), ...known.map(({ address }) => address)];
  return {
    names: new Set(known.map(({ name }) => name)),
    addresses: new Set(addresses.filter(Boolean)),
  };
}

/** Adds our variables to a Worker, and replaces each URL of the app's database with the one that `dev` chose. */
function changeWorker(worker, { names, addresses }) {
  const { variables } = handover;
  // A tool's own variable for Hyperdrive means nothing inside a Worker.
  const ours = Object.entries(variables).filter(([name]) => !name.includes('_HYPERDRIVE_'));
  const isAppDatabase = (url, name) => names.has(name) || addresses.has(toAddress(url));
  // A variable can also be a JSON object with the URL inside.
  const changeValue = (value) => {
    if (Array.isArray(value)) return value.map(changeValue);
    if (value?.constructor === Object) return mapValues(value, changeValue);
    return addresses.has(toAddress(value)) ? variables.DATABASE_URL : value;
  };
  const changeHyperdrive = (url, name) =>
    isAppDatabase(url, name) ? getHyperdriveUrl(name) || variables.DATABASE_URL : url;

  if (!worker.config) {
    const hyperdrives = mapValues(worker.hyperdrives, changeHyperdrive);
    const added = Object.fromEntries(ours.filter(([name]) => !(name in hyperdrives)));
    const bindings = { ...mapValues(worker.bindings, changeValue), ...added };
    return { ...worker, bindings, hyperdrives };
  }
  const env = mapValues(worker.config.env, (binding, name) => {
    if (binding.type === 'text' || binding.type === 'json')
      return { ...binding, value: changeValue(binding.value) };
    const url = binding.dev?.connectionString;
    // Replace all of `dev`, because `remote: true` there would connect through the deployed Hyperdrive.
    return binding.type === 'hyperdrive' && isAppDatabase(url, name)
      ? { ...binding, dev: { connectionString: changeHyperdrive(url, name) } }
      : binding;
  });
  for (const [name, value] of ours)
    if (env[name]?.type !== 'hyperdrive') env[name] = { type: 'text', value };
  return { ...worker, config: { ...worker.config, env } };
}

function getHyperdriveUrl(binding) {
  return handover.variables[`CLOUDFLARE_HYPERDRIVE_LOCAL_CONNECTION_STRING_${binding}`];
}

/** Normalizes a Postgres URL as `identify` in app-database.ts does. Returns undefined for any other value. */
function toAddress(value) {
  const text = value instanceof URL ? value.href : value;
  if (typeof text !== 'string' || !/^postgres(?:ql)?:\/\//.test(text) || !URL.canParse(text))
    return undefined;
  const { hostname, port, pathname } = new URL(text);
  return `${hostname.replace('-pooler', '')}:${port || 5432}${pathname}`;
}

function mapValues(object, change) {
  return Object.fromEntries(
    Object.entries(object ?? {}).map(([name, value]) => [name, change(value, name)]),
  );
}

let skipsGuard = false;

/**
 * Lets this process start the real workerd in place of our guard, now that its Workers have our variables. Deleting
 * MINIFLARE_WORKERD_PATH would not be enough, because Next.js restores its environment whenever it reloads the .env files.
 */
function skipGuard(miniflareFile) {
  if (skipsGuard || !handover.guard) return;
  skipsGuard = true;
  const workerd = handover.workerd ?? Module.createRequire(miniflareFile)('workerd').default;
  const { spawn } = childProcess;
  childProcess.spawn = (command, ...rest) =>
    spawn(command === handover.guard ? workerd : command, ...rest);
}
