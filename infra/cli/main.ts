#!/usr/bin/env node
/** The entry point for `npx leasehold <command>`. In this repository, use `npm run cli -- <command>`. */
import { once } from 'node:events';
import { createInterface } from 'node:readline/promises';
import { buffer } from 'node:stream/consumers';

// Check the Node version before importing the program, because older versions would fail with a confusing syntax error.
if (Number.parseInt(process.versions.node, 10) < 24) {
  process.stderr.write(
    `Leasehold needs Node 24 or later. This is ${process.version}. Update Node.\n`,
  );
  process.exit(1);
}
const { runCommandLine } = await import('./program.ts');

for (const stream of [process.stdout, process.stderr]) {
  // EPIPE just means that the reader closed the pipe, as `| head` does, so exit successfully.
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
  // npm changes to the project root before running a script, and saves the original directory in INIT_CWD.
  folder: env['INIT_CWD'] ?? process.cwd(),
  now: () => Date.now(),
  // This signal never aborts. Ctrl-C simply kills the process, since there is nothing to clean up.
  signal: new AbortController().signal,
});

/** Prompts the user. Returns an empty string on Ctrl-C or Ctrl-D, or if the terminal is closed. */
async function ask(question: string): Promise<string> {
  const lines = createInterface({ input: stdin, output: stdout });
  const closed = once(lines, 'close').then(() => '');
  try {
    return await Promise.race([lines.question(question).catch(() => ''), closed]);
  } finally {
    lines.close();
  }
}
