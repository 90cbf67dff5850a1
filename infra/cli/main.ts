#!/usr/bin/env node
/** `npx leasehold <command>`, and in this repository `npm run cli -- <command>`. */
import { once } from 'node:events';
import { createInterface } from 'node:readline/promises';
import { buffer } from 'node:stream/consumers';

// An older Node would stop at the imports of the program, with a syntax error that doesn't name the cause.
if (process.getBuiltinModule === undefined || URL.parse === undefined) {
  process.stderr.write(
    `Leasehold needs Node 20.18, or 22.3 or later. This is ${process.version}. Update Node.\n`,
  );
  process.exit(1);
}
const { runCommandLine } = await import('./program.ts');

for (const stream of [process.stdout, process.stderr]) {
  // The reader closed the pipe, such as `| head`. That is not an error.
  stream.on('error', (error: NodeJS.ErrnoException) => {
    process.exit(error.code === 'EPIPE' ? 0 : 1);
  });
}

const { stdin, stdout, stderr, env } = process;
process.exitCode = await runCommandLine(process.argv.slice(2), {
  out: (text) => void stdout.write(text),
  err: (text) => void stderr.write(text),
  env,
  columns: stdout.isTTY ? stdout.columns : undefined,
  colours: { out: stdout.isTTY === true, err: stderr.isTTY === true },
  readStdin: () => buffer(stdin),
  ask: stdin.isTTY === true && stdout.isTTY ? ask : undefined,
  // npm changes to the folder of the project. INIT_CWD is the folder where it was called.
  folder: env['INIT_CWD'] ?? process.cwd(),
  now: () => Date.now(),
  // Ctrl-C ends the process, and there is nothing to clean up.
  signal: new AbortController().signal,
});

/** Returns an empty answer after Ctrl-C or Ctrl-D, or if the terminal is closed. */
async function ask(question: string): Promise<string> {
  const lines = createInterface({ input: stdin, output: stdout });
  const closed = once(lines, 'close').then(() => '');
  try {
    return await Promise.race([lines.question(question).catch(() => ''), closed]);
  } finally {
    lines.close();
  }
}
