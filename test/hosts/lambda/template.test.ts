/** Checks the SAM template against the specification of AWS, and against the code that it deploys. */
import { describe, expect, test } from 'vitest';

import { toSeconds } from '../../../shared/lib/time.ts';
import { toTimeLimit } from '../../../functions/platforms/aws/leasehold.ts';
import { parseWorkEvent } from '../../../functions/platforms/aws/platform.ts';
import { LAMBDA_SETTINGS } from '../../../functions/platforms/aws/settings.ts';
import { JOBS } from '../../../functions/service/all-jobs.ts';
import { getWakeUps } from '../../../functions/service/lambda-options.ts';
import { CORE_SETTINGS } from '../../../shared/lib/config.ts';
import { sourceFiles } from '../../../infra/generate/source-files.ts';
import { loadSpecification } from '../support/lambda/specification.ts';
import { aliasesOf, isNode, nodesOf, readTemplate } from '../support/lambda/template.ts';
import type { Node, Resource, Value } from '../support/lambda/template.ts';

const template = readTemplate();
const specification = loadSpecification();
const resources = Object.entries(template.Resources);
const code = sourceFiles('functions', ['.ts'])
  .map(({ text }) => text)
  .join('\n');

describe('C.6 the SAM template', () => {
  test('has no YAML anchors, which CloudFormation does not support', () => {
    expect(aliasesOf()).toEqual([]);
  });

  test.each(resources)('%s is valid for CloudFormation', (name, resource) => {
    expect(specification.faultsOf(name, resource)).toEqual([]);
  });

  test('the check finds errors', () => {
    const { ApiUrl: url, WorkerFunction: worker } = template.Resources;
    const faults = [
      specification.faultsOf('a', { Type: 'AWS::Lambda::Url', Properties: {} }),
      specification.faultsOf('b', {
        Type: 'AWS::Lambda::Url',
        Properties: { ...url?.Properties, InvokeMode: 'STREAM', Colour: 'red' },
      }),
      specification.faultsOf('c', {
        Type: 'AWS::Serverless::Function',
        Properties: { ...worker?.Properties, LoggingConfig: { Group: 'x' } },
      }),
      specification.faultsOf('d', { Type: 'AWS::Lambda::Nothing', Properties: {} }),
    ];
    expect(faults).toEqual([
      ['a.AuthType is missing', 'a.TargetFunctionArn is missing'],
      ['b.InvokeMode must be one of BUFFERED, RESPONSE_STREAM', 'b.Colour is not known'],
      ['c.LoggingConfig.Group is not known'],
      ['d: AWS::Lambda::Nothing is not known'],
    ]);
  });

  test('the shortest allowed run time of a worker is long enough for its jobs', () => {
    const { WorkerTimeout: timeout } = template.Parameters;
    const seconds = Number(timeout?.['MinValue']);
    const { maxTimeoutSeconds } = toTimeLimit(seconds * 1000);
    for (const job of JOBS)
      expect(toSeconds(job['~options'].timeout) ?? 0).toBeLessThanOrEqual(maxTimeoutSeconds);
  });

  test('the check also covers the settings that all functions share', () => {
    const shared = { Type: 'AWS::Serverless::Function', Properties: template.Globals.Function };
    expect(specification.faultsOf('Globals', shared)).toEqual([]);
  });
});

describe('C.6 references in the SAM template', () => {
  test('every reference has a target', () => {
    expect(references(template as unknown as Value).filter((one) => !leadsSomewhere(one))).toEqual(
      [],
    );
  });

  test('no resource depends on itself, directly or indirectly', () => {
    const shared = references(template.Globals.Function);
    const needs = new Map(
      resources.map(([name, resource]) => {
        const own = references(resource as unknown as Value);
        const all = resource.Type === 'AWS::Serverless::Function' ? [...own, ...shared] : own;
        return [name, all.map((one) => one.split('.')[0] ?? '')] as const;
      }),
    );
    const circles = (name: string, path: readonly string[]): string[] =>
      path.includes(name)
        ? [[...path, name].join(' > ')]
        : (needs.get(name) ?? []).flatMap((one) => circles(one, [...path, name]));
    expect(resources.flatMap(([name]) => circles(name, []))).toEqual([]);
  });

  test('every parameter and condition is used', () => {
    const used = new Set(references(template as unknown as Value));
    expect(Object.keys(template.Parameters).filter((name) => !used.has(name))).toEqual([]);
    const asked = [...nodesOf(template as unknown as Value)].flatMap((node) => {
      const branches = node['Fn::If'];
      return Array.isArray(branches) ? [branches[0] as Value] : [];
    });
    expect(new Set(asked)).toEqual(new Set(Object.keys(template.Conditions)));
  });

  test('every parameter has a description and a valid default', () => {
    for (const [name, parameter] of Object.entries(template.Parameters)) {
      const { Default: preset, AllowedPattern: pattern, AllowedValues: values } = parameter;
      expect(parameter['Description'], `${name}`).toBeTypeOf('string');
      const form = new RegExp(typeof pattern === 'string' ? `^(?:${pattern})$` : '');
      expect(textOf(preset), `${name}`).toMatch(form);
      expect(Array.isArray(values) ? values : [preset], `${name}`).toContain(preset);
    }
  });
});

describe('C.6 the SAM template and the code', () => {
  const variables = [template.Globals.Function, ...resources.map(([, one]) => one.Properties)]
    .map((properties) => properties['Environment'] as { readonly Variables: Node } | undefined)
    .flatMap((environment) => Object.keys(environment?.Variables ?? {}));

  const lambdaNames = Object.values(LAMBDA_SETTINGS).map(([name]) => name);

  test('the code reads every environment variable', () => {
    const read = new Set([
      ...lambdaNames,
      ...Object.values(CORE_SETTINGS).map(([name]) => name),
      'WAKE_ROLE_ARN', // the service passes it to `scheduler`
      'WEBHOOK_HOSTS', // and this one to `httpRequest`
      'SECRETS_VERSION', // only a change of its value matters
    ]);
    expect(variables.filter((name) => !read.has(name))).toEqual([]);
  });

  test('the template sets every setting of the Lambda entry', () => {
    expect(lambdaNames.filter((name) => !variables.includes(name))).toEqual([]);
  });

  test('the service finds the schedule group and the queue by the names that the template gives them', () => {
    const { Schedules: group, DeadLetters: queue } = template.Resources;
    const named = (value: Value | undefined): string => {
      const text =
        isNode(value) && value['Ref'] === 'Name' ? '${Name}' : (value as Node)['Fn::Sub'];
      return textOf(text).replace('${Name}', 'shop-worker');
    };
    const { Variables: set } = template.Globals.Function['Environment'] as { Variables: Node };
    const roleArn = 'arn:aws-cn:iam::123456789012:role/any';
    const env = {
      AWS_REGION: 'cn-north-1',
      LEASEHOLD_WORKER_FUNCTION: named(set['LEASEHOLD_WORKER_FUNCTION']),
      WAKE_ROLE_ARN: roleArn,
    };
    expect(set).toHaveProperty('WAKE_ROLE_ARN');
    expect(getWakeUps(env)).toEqual({
      group: named(group?.Properties['Name']),
      roleArn,
      deadLetterArn: `arn:aws-cn:sqs:cn-north-1:123456789012:${named(queue?.Properties['QueueName'])}`,
    });
  });

  test('no secret is in the template, neither as a variable nor as a parameter', () => {
    const secret = /SECRETS?$|DATABASE_URL|PASSWORD|TOKEN/;
    expect(variables.filter((name) => name !== 'LEASEHOLD_SECRETS' && secret.test(name))).toEqual(
      [],
    );
    expect(Object.keys(template.Parameters).filter((name) => secret.test(name))).toEqual([]);
  });

  test('metrics count events that the code logs', () => {
    const filters = resources.filter(([, { Type: type }]) => type === 'AWS::Logs::MetricFilter');
    expect(filters).toHaveLength(2);
    const logged =
      sourceFiles('shared', ['.ts'])
        .map(({ text }) => text)
        .join('\n') + code;
    for (const [, { Properties: properties }] of filters) {
      const events = [...textOf(properties['FilterPattern']).matchAll(/\$\.event = "(\w+)"/g)];
      expect(events).not.toEqual([]);
      for (const [, event] of events) {
        const call = new RegExp(`(?:info|warn|error)(?:\\(|', )'${event}'`);
        expect(call.test(logged), `${event} is logged`).toBe(true);
      }
      for (const { MetricValue: value } of nodesOf(properties['MetricTransformations'])) {
        const field = /^\$\.(\w+)$/.exec(textOf(value))?.[1];
        expect(field === undefined || logged.includes(`${field}:`), `${field}`).toBe(true);
      }
    }
  });

  test('every alarm uses a metric that exists', () => {
    const made = resources
      .flatMap(([, { Properties: properties }]) => [
        ...nodesOf(properties['MetricTransformations']),
      ])
      .map(({ MetricName: name }) => name);
    const alarms = resources.filter(([, { Type: type }]) => type === 'AWS::CloudWatch::Alarm');
    expect(alarms).toHaveLength(3);
    for (const [name, { Properties: properties }] of alarms) {
      const known =
        properties['Namespace'] === 'AWS/SQS' || made.includes(properties['MetricName'] ?? null);
      expect(known, `${name}`).toBe(true);
    }
  });

  test('the entry treats the event of a schedule as a tick', () => {
    const target = template.Resources['SafetySweepSchedule']?.Properties['Target'];
    const input = isNode(target) ? target['Input'] : undefined;
    expect(parseWorkEvent(JSON.parse(textOf(input)))).toMatchObject({ leasehold: 'tick' });
  });
});

describe('the template of the example app', () => {
  const example = readTemplate('docs/examples/aws-lambda/template.yaml');

  test.each(['WakeUps', 'WakeRole'])('%s is valid for CloudFormation', (name) => {
    expect(specification.faultsOf(name, example.Resources[name] as Resource)).toEqual([]);
  });

  test('wakes the database once an hour, and ticks after a deployment', () => {
    const events = example.Resources['Work']?.Properties['Events'];
    const values = (key: string) => [...nodesOf(events)].flatMap((node) => node[key] ?? []);
    expect(values('ScheduleExpression')).toEqual(['rate(1 hour)']);
    expect(values('detail-type')).toEqual(['CloudFormation Stack Status Change']);
    expect(values('Input').map((input) => parseWorkEvent(JSON.parse(textOf(input))))).toMatchObject(
      [{ leasehold: 'tick' }],
    );
  });

  test('tells the code what RecursiveLoop says, as the stack of the service does', () => {
    for (const [{ Globals, Resources }, worker] of [
      [example, 'Work'],
      [template, 'WorkerFunction'],
    ] as const) {
      const loop = Resources[worker]?.Properties['RecursiveLoop'] ?? 'Terminate';
      expect(Globals.Function).toMatchObject({
        Environment: { Variables: { LEASEHOLD_RECURSIVE_LOOP: loop } },
      });
    }
  });
});

/**
 * Names that are referred to: `X` for `!Ref X` and `${X}`, `X.Y` for `!GetAtt X.Y`. Conditions are listed separately.
 */
function references(value: Value): string[] {
  return [...nodesOf(value)].flatMap((node) => {
    const { Ref: ref, 'Fn::GetAtt': attribute, 'Fn::Sub': text } = node;
    if (typeof ref === 'string') return [ref];
    if (Array.isArray(attribute)) return [attribute.join('.')];
    if (typeof text === 'string') {
      return [...text.matchAll(/\$\{([^}!]+)\}/g)].map(([, name]) => name ?? '');
    }
    return [];
  });
}

function textOf(value: Value | undefined): string {
  return typeof value === 'string' ? value : JSON.stringify(value ?? '');
}

function leadsSomewhere(reference: string): boolean {
  if (/^AWS::(?:AccountId|NoValue|Partition|Region|StackName)$/.test(reference)) return true;
  const [name = '', attribute] = reference.split('.');
  const resource = template.Resources[name];
  if (attribute === undefined) return name in template.Parameters || resource !== undefined;
  return resource !== undefined && specification.hasAttribute(resource.Type, attribute);
}
