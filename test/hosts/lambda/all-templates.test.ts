/** What holds for every SAM template: that of the service, those of examples, and those in the guides. */
import { spawnSync } from 'node:child_process';
import { globSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { readIfPresent, ROOT } from '../../../infra/generate/source-files.ts';
import { nodesOf, parseTemplate } from '../support/lambda/template.ts';
import type { Node } from '../support/lambda/template.ts';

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

test('cfn-lint finds no error and no warning', ({ skip }) => {
  const python = process.env['TEST_CFN_LINT'] ?? '';
  skip(python === '', 'Set TEST_CFN_LINT to a Python that has cfn-lint.');
  const cwd = mkdtempSync(join(tmpdir(), 'leasehold-templates-'));
  onTestFinished(() => rmSync(cwd, { recursive: true }));
  const files = templates.map(({ path, text }, index) => {
    const file = `${path.replaceAll('/', '-')}-${index}.yaml`;
    writeFileSync(join(cwd, file), text);
    return file;
  });
  expect(files.length).toBeGreaterThan(2);
  // The command of conda-forge's package imports a module that cfn-lint no longer has.
  const args = ['-c', 'from cfnlint.runner import main; main()', '--template', ...files];
  const { status, stdout, stderr } = spawnSync(python, args, { cwd, encoding: 'utf8' });
  expect({ status, report: (stdout + stderr).trim() }).toEqual({ status: 0, report: '' });
});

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
    expect(parseTemplate(text)).toMatchObject({
      Parameters: { AuthSecret: { NoEcho: true }, Stage: { Default: 'production' } },
      Globals: {
        Function: {
          Environment: {
            Variables: {
              LEASEHOLD_AUTH_SECRET: { Ref: 'AuthSecret' },
              LEASEHOLD_ENVIRONMENT: { Ref: 'Stage' },
            },
          },
        },
      },
    });
  },
);
