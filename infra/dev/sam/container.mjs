// One container of a local function, as a thread. It loads the handler, and calls it as Lambda's
// Node runtime does. containers.ts describes the messages. This file is JavaScript, because Node
// strips no types in node_modules.
/* oxlint-disable typescript/no-unsafe-assignment, typescript/no-unsafe-call, typescript/no-unsafe-member-access, typescript/no-unsafe-return -- this file has no types */
import { randomUUID } from 'node:crypto';
import { registerHooks, setSourceMapsSupport } from 'node:module';
import { Writable } from 'node:stream';
import { finished } from 'node:stream/promises';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { parentPort, workerData } from 'node:worker_threads';

const { file, sources, exported, arn } = workerData;
const entry = pathToFileURL(String(file)).href;
const STREAMS = Symbol('streams');

globalThis.awslambda = {
  streamifyResponse: (handler) => Object.assign(handler, { [STREAMS]: true }),
  HttpResponseStream: { from: (stream, head) => Object.assign(stream, { head }) },
};
setSourceMapsSupport(true);
registerHooks({
  resolve: (specifier, context, next) =>
    specifier === entry || specifier === file
      ? { url: entry, shortCircuit: true }
      : next(specifier, context),
  load: (url, context, next) => {
    const source = url.startsWith('file:') ? sources[fileURLToPath(url)] : undefined;
    if (source === undefined) return next(url, context);
    const format = { mjs: 'module', cjs: 'commonjs' }[url.slice(-3)];
    return { ...(format ? { format } : next(url, context)), source, shortCircuit: true };
  },
});

const loaded = await import(entry);
const pick = (from) => exported.split('.').reduce((object, key) => object?.[key], from);
const handler = pick(loaded) ?? pick(loaded.default);
if (typeof handler !== 'function') throw new Error(`Its module does not export "${exported}".`);

parentPort.on('message', ({ event, deadline }) => {
  const context = {
    awsRequestId: randomUUID(),
    functionName: process.env.AWS_LAMBDA_FUNCTION_NAME,
    functionVersion: '$LATEST',
    memoryLimitInMB: process.env.AWS_LAMBDA_FUNCTION_MEMORY_SIZE,
    invokedFunctionArn: arn,
    getRemainingTimeInMillis: () => deadline - Date.now(),
  };
  (handler[STREAMS] ? stream(event, context) : call(event, context))
    .then((result) => parentPort.postMessage({ json: JSON.stringify(result ?? null) }))
    .catch((error) => {
      const { name = 'Error', message = String(error), stack = message } = error ?? {};
      parentPort.postMessage({ error: { name, message, stack } });
    });
});
parentPort.postMessage({ json: 'null' });

function call(event, context) {
  return new Promise((resolve, reject) => {
    const result = handler(event, context, (error, value) =>
      error ? reject(error) : resolve(value),
    );
    if (handler.length < 3 || result?.then) resolve(result);
  });
}

async function stream(event, context) {
  const output = new Writable({
    write: (chunk, _encoding, done) => {
      parentPort.postMessage({ chunk: new Uint8Array(chunk), head: output.head ?? {} });
      done();
    },
  });
  output.setContentType = (type) => (output.head = { headers: { 'content-type': type } });
  await handler(event, output, context);
  await finished(output.end());
  parentPort.postMessage({ chunk: new Uint8Array(), head: output.head ?? {} });
}
