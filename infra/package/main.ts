/** `npm run package`: builds the npm package in `dist/`, checks it, and prints its sizes. It publishes nothing. */
import { join, relative } from 'node:path';
import { publint } from 'publint';
import { formatMessage } from 'publint/utils';
import { ROOT } from '../local/state-folder.ts';
import { buildPackage } from './build-package.ts';
import { KB, entrySizes } from './entry-sizes.ts';

const built = await buildPackage(join(ROOT, 'dist'));
console.log(`${relative(ROOT, built.tarball)}  ${(built.packedBytes / KB).toFixed(0)} KB`);

console.log('\nIn the bundle of an app, compressed:');
console.log(`${'in all'.padStart(35)}  without the board`);
for (const { name, kb, kbWithoutBoard, limit } of await entrySizes(built)) {
  const isTooLarge = limit !== undefined && kbWithoutBoard > limit;
  const rule = limit === undefined ? '' : `  at most ${limit}${isTooLarge ? ': too large' : ''}`;
  console.log(
    `  ${name.replace('.', 'leasehold').padEnd(24)}${kb.toFixed(1).padStart(6)} KB${kbWithoutBoard.toFixed(1).padStart(16)} KB${rule}`,
  );
  if (isTooLarge) process.exitCode = 1;
}

const { messages, pkg } = await publint({ pkgDir: built.folder, strict: true });
for (const message of messages) {
  console.error(`publint: ${formatMessage(message, pkg, { color: false })}`);
  process.exitCode = 1;
}
