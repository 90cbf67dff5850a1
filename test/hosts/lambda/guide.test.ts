/** The parameters, outputs and alarms on the page about the stack must match the stack. */
import { describe, expect, test } from 'vitest';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { readTemplate } from '../support/lambda/template.ts';

const GUIDE = 'docs/run/standalone-service.md';
const guide = readIfPresent(GUIDE) ?? '';
const { Outputs: outputs, Parameters: parameters, Resources: resources } = readTemplate();

function findAll(pattern: RegExp, text = guide): string[] {
  return [...text.matchAll(pattern)].map(([, name]) => name ?? '');
}

describe(`C.6 ${GUIDE}`, () => {
  test('names only parameters, resources and outputs of the stack', () => {
    const listed = findAll(/^\|((?:\s*`[A-Z]\w+`,?)+)\s*\|/gm).flatMap((cell) =>
      findAll(/`(\w+)`/g, cell),
    );
    const set = findAll(/--parameter-overrides (\w+)=/g);
    expect(set).toEqual(['SecretArn']);
    expect(listed).toEqual(expect.arrayContaining(['WorkerTimeout', 'OldestDueAlarm']));
    const known = new Set([...Object.keys(parameters), ...Object.keys(resources)]);
    expect([...set, ...listed].filter((name) => !known.has(name))).toEqual([]);
    const read = findAll(/OutputKey=='(\w+)'/g);
    expect(read.filter((name) => outputs[name] === undefined)).toEqual([]);
  });

  test('states the defaults of the parameters', () => {
    const rows = [...guide.matchAll(/^\| `(\w+)` +\| `([^`]+)`/gm)];
    expect(rows.length).toBeGreaterThan(3);
    const wrong = rows.filter(
      ([, name = '', value]) =>
        JSON.stringify(parameters[name]?.['Default']).replaceAll('"', '') !== value,
    );
    expect(wrong.map(([row]) => row)).toEqual([]);
  });

  test('names the log groups as the stack does by default', () => {
    expect(findAll(/\/aws\/lambda\/([\w-]+)/g)).toEqual(['leasehold-worker']);
    expect(parameters['Name']?.['Default']).toBe('leasehold');
    expect(resources['WorkerFunction']?.Properties['FunctionName']).toEqual({
      'Fn::Sub': '${Name}-worker',
    });
  });

  test('has a remedy for every alarm', () => {
    const alarms = Object.entries(resources)
      .filter(([, { Type: type }]) => type === 'AWS::CloudWatch::Alarm')
      .map(([name]) => name);
    expect(alarms.filter((name) => !guide.includes(`| \`${name}\``))).toEqual([]);
  });
});
