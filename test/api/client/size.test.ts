import { gzipSync } from 'node:zlib';
import { build } from 'esbuild';
import { expect, test } from 'vitest';

const MAX_COMPRESSED_BYTES = 5 * 1024;

test('the client has at most 5 KB, and does not contain zod', async () => {
  const { outputFiles, metafile } = await build({
    entryPoints: ['shared/client/client.ts'],
    bundle: true,
    minify: true,
    format: 'esm',
    write: false,
    metafile: true,
  });
  const [file] = outputFiles;
  expect(gzipSync(file?.contents ?? '').length).toBeLessThan(MAX_COMPRESSED_BYTES);
  expect(Object.keys(metafile.inputs).filter((path) => path.includes('/zod/'))).toEqual([]);
});
