/**
 * What `leasehold init` does to a SAM template. test/hosts/recipes/sam.release.test.ts runs the
 * result.
 */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { runCommandLine } from '../../infra/cli/program.ts';
import { readTemplate } from '../../infra/dev/sam/template.ts';

const TEMPLATE = `# Café
Transform: AWS::Serverless-2016-10-31
Description: >
  The shop

# Our functions
Resources:
  Orders:   # keep me
    Type: "AWS::Serverless::Function"
    Properties:
      CodeUri: orders/
      Handler: app.handler
      Runtime: nodejs24.x
      Description: !Sub |
        Part of \${AWS::StackName}
`;
const OURS = ['LeaseholdWork', 'LeaseholdApi', 'LeaseholdSignup'];

function createProject(files: Readonly<Record<string, string | Buffer>>) {
  const top = mkdtempSync(join(tmpdir(), 'leasehold-init-sam-'));
  onTestFinished(() => rmSync(top, { recursive: true }));
  const manifest = { dependencies: { '@aws-sdk/client-lambda': '*', esbuild: '*' } };
  const all = { '.git/HEAD': '', 'orders/package.json': JSON.stringify(manifest), ...files };
  for (const [path, text] of Object.entries(all)) {
    mkdirSync(dirname(join(top, path)), { recursive: true });
    writeFileSync(join(top, path), text);
  }
  const init = async (flags: readonly string[] = [], folder = 'orders') => {
    let output = '';
    const print = (text: string): void => void (output += text);
    const code = await runCommandLine(['init', '--yes', ...flags], {
      out: print,
      err: print,
      env: {},
      columns: undefined,
      colours: { out: false, err: false },
      readStdin: async () => new Uint8Array(),
      ask: undefined,
      folder: join(top, folder),
      now: Date.now,
      signal: new AbortController().signal,
    });
    return { code, output };
  };
  return { top, init, read: (path = 'template.yaml') => readFileSync(join(top, path), 'utf8') };
}

test.for(
  Object.entries({
    'as it is': TEMPLATE,
    'with CRLF': TEMPLATE.replaceAll('\n', '\r\n'),
    'with a byte order mark': `\uFEFF${TEMPLATE}`,
    'with four spaces': TEMPLATE.replaceAll(/^ +/gm, '$&$&'),
    'with a margin': TEMPLATE.replaceAll(/^(?=.)/gm, '  '),
    'with document markers': `---\n${TEMPLATE}...\n`,
    'without a last line break': TEMPLATE.trimEnd(),
    'with an empty section': `Parameters:\n${TEMPLATE}`,
    'with all sections': `Parameters: # ours\n   A: { Type: String }\n${TEMPLATE}Outputs:\n  B:\n    Value: !Ref A\n`,
  }),
)('init only inserts lines into a template %s', async ([, before]) => {
  const project = createProject({ 'template.yaml': before });
  expect(await project.init()).toMatchObject({ code: 0 });
  const after = project.read();
  const oldLines = before.split('\n');
  for (const line of after.split('\n')) if (line === oldLines[0]) oldLines.shift();
  expect(oldLines).toEqual([]);
  expect(after.at(-1)).toBe(before.at(-1));
  expect(new Set(after.match(/\r?\n/g)).size).toBe(1);
  expect(after).toMatch(/# Our functions\s+Resources:/);
  const { functions } = readTemplate(join(project.top, 'template.yaml'));
  expect(functions.map(({ id, folder }) => [id, folder])).toEqual(
    [...OURS, 'Orders'].map((id) => [id, join(project.top, 'orders')]),
  );
  expect(await project.init()).toMatchObject({ code: 0 });
  expect(project.read()).toBe(after);
});

test.for([
  ['a section on one line', 'template.yaml', `${TEMPLATE}Outputs: { A: { Value: a } }\n`],
  ['one of our names', 'template.yaml', TEMPLATE.replace('Orders:', 'LeaseholdApi:')],
  ['a syntax error', 'template.yaml', `${TEMPLATE}\t- [`],
  ['JSON', 'template.json', '{ "Transform": "AWS::Serverless-2016-10-31", "Resources": {} }'],
] as const)(
  'for a template with %s, init prints the lines, and fails twice',
  async ([, name, text]) => {
    const project = createProject({ [name]: text });
    for (const _ of ['first', 'second']) {
      const { code, output } = await project.init(['--host', 'aws']);
      expect(output).toContain(`by hand: ../${name}`);
      expect(output).toContain(name.endsWith('json') ? '"LeaseholdWork": {' : 'LeaseholdWork:');
      expect(code).toBe(1);
      expect(project.read(name)).toBe(text);
    }
  },
);

test('init leaves a template alone that is not UTF-8', async () => {
  const bytes = Buffer.from(TEMPLATE, 'latin1');
  const project = createProject({ 'template.yaml': bytes });
  expect((await project.init()).output).toContain('is not UTF-8');
  expect(readFileSync(join(project.top, 'template.yaml'))).toEqual(bytes);
});

test('beside the template, init names the folder with the package', async () => {
  const { output } = await createProject({ 'template.yaml': TEMPLATE }).init([], '.');
  expect(output).toContain('In orders, run: npm i leasehold');
});

test('without a template, init creates one, and names the packages that are missing', async () => {
  const project = createProject({ 'orders/package.json': '{}', 'orders/a.ts': "post('/signup')" });
  const { code, output } = await project.init(['--host', 'aws']);
  expect(code).toBe(0);
  expect(output).toContain('npm add --save-prod @aws-sdk/client-lambda esbuild');
  expect(readTemplate(join(project.top, 'orders/template.yaml')).functions.at(-1)).toMatchObject({
    handler: 'job-handlers.demosignup',
    routes: [{ path: '/demosignup' }],
    esbuild: { EntryPoints: ['src/job-handlers.ts'] },
  });
  expect(project.read('orders/src/job-handlers.ts')).toContain('function demosignup(');
});
