/** What holds for every SAM template: that of the service, those of examples, and those in the guides. */
import { globSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';

import { readIfPresent, ROOT } from '../../../infra/generate/source-files.ts';
import { findPeer, hasPeer } from '../../support/peers.ts';
import { startProgram } from '../../support/program.ts';
import { runSam } from '../support/lambda/sam.ts';
import { nodesOf, parseTemplate } from '../support/lambda/template.ts';
import type { Node } from '../support/lambda/template.ts';
import { createFolder } from '../support/sample-app.ts';

const templates = globSync(['docs/**/*.{md,yaml}', 'infra/aws/*.yaml'], {
  cwd: ROOT,
  exclude: ['**/node_modules/**'],
}).flatMap((path) => {
  const file = readIfPresent(path) ?? '';
  const texts: string[] = path.endsWith('.md')
    ? (file.match(/(?<=^```yaml\n)[^]*?(?=^```)/gm) ?? [])
    : [file];
  return texts.filter((text) => text.includes('AWS::Serverless')).map((text) => ({ path, text }));
});

const LONG = { timeout: 900_000 };

test('there are templates to check', () => {
  expect(templates.length).toBeGreaterThan(2);
});

// SAM brings an older cfn-lint.
test.runIf(hasPeer('cfn-lint'))(
  'the latest cfn-lint finds no error and no warning',
  LONG,
  async () => {
    const cwd = createFolder();
    const files = templates.map(({ path, text }, index) => {
      const file = `${path.replaceAll('/', '-')}-${index}.yaml`;
      writeFileSync(join(cwd, file), text);
      return file;
    });
    const command = join(findPeer('cfn-lint'), 'bin/cfn-lint');
    const env = { AWS_EC2_METADATA_DISABLED: 'true' };
    const linter = startProgram(command, ['--template', ...files], { cwd, env });
    expect([await linter.exit, linter.output().trim()]).toEqual([0, '']);
  },
);

test.runIf(hasPeer('sam')).for(templates)(
  '`sam validate --lint` accepts $path',
  LONG,
  async ({ text }) => {
    const folder = createFolder();
    writeFileSync(join(folder, 'template.yaml'), text);
    expect(await runSam(['validate', '--lint'], folder)).toContain('is a valid SAM Template');
  },
);

test.for(templates)('$path has no fixed name that a second stack would need too', ({ text }) => {
  const resources = [...nodesOf(parseTemplate(text).Resources as unknown as Node)];
  const fixed = resources.filter(({ Type: type, Properties: properties = {} }) => {
    const { Name, OmitName, GroupName, FunctionName, QueueName, RoleName } = properties as Node;
    if (GroupName !== undefined) return typeof GroupName === 'string';
    // SAM names such a schedule after its logical id.
    if (type === 'ScheduleV2' && Name === undefined) return OmitName !== true;
    return [Name, FunctionName, QueueName, RoleName].some((name) => typeof name === 'string');
  });
  expect(fixed).toEqual([]);
});

test.for(templates.filter(({ path }) => path.startsWith('docs/')))(
  '$path takes the auth secret and the stage as parameters',
  ({ text }) => {
    const template = parseTemplate(text) as unknown as Node;
    const parameters = template['Parameters'] as Node;
    const withVariables = [...nodesOf(template)].filter((node) => 'LEASEHOLD_AUTH_SECRET' in node);
    expect(withVariables.length).toBeGreaterThan(0);
    for (const variables of withVariables) {
      const find = (name: string) => parameters[(variables[name] as { Ref: string }).Ref];
      expect(find('LEASEHOLD_AUTH_SECRET')).toMatchObject({ NoEcho: true });
      expect(find('LEASEHOLD_ENVIRONMENT')).toMatchObject({ Default: 'production' });
    }
  },
);
