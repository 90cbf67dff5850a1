/** Finds what would behave differently on AWS than it does here. */
import { existsSync } from 'node:fs';
import { join, posix } from 'node:path';

import { valueAt } from '../../../shared/lib/json.ts';
import { readJsonFile } from '../state-folder.ts';
import { readText } from '../text-files.ts';
import { ENV_FILES } from './environment.ts';
import { findWorkers } from './template.ts';
import type { Properties, SamFunction, Template } from './template.ts';

/** We tick the worker function ourselves, every minute and after each reload. */
const TICKS = ['Schedule', 'ScheduleV2', 'EventBridgeRule'];
/** The features that we lack, by the types of their resources. */
const RESOURCE_TYPES = {
  authorizers: /^AWS::ApiGateway(?:V2)?::Authorizer$/,
  'event sources': /^AWS::Lambda::EventSourceMapping$/,
  'nested stacks': /^AWS::(?:Serverless::Application|CloudFormation::Stack)$/,
};
/** AWS's managed policies that allow `lambda:InvokeFunction`. */
const INVOKING = /^(?:AdministratorAccess|PowerUserAccess|AWSLambda(?:Role|_?FullAccess))$/;

/** Returns one line for each feature of the template that we don't emulate. */
export function listGaps({ content, resources, functions }: Template): string[] {
  const workers = findWorkers(functions).map(({ id }) => id);
  const gaps = new Map<string, Set<string>>();
  const add = (feature: string, where: string): void =>
    void gaps.set(feature, (gaps.get(feature) ?? new Set<string>()).add(where));
  const inspect = (where: string, properties: Properties = {}): void => {
    const { Auth, Layers, Cors, CorsConfiguration, FunctionUrlConfig: url } = properties;
    const isOpen = valueAt(Auth, ['Authorizer']) === 'NONE';
    if ((Auth && !isOpen) || valueAt(url, ['AuthType']) === 'AWS_IAM') add('authorizers', where);
    if (Layers) add('layers', where);
    if (Cors || CorsConfiguration || valueAt(url, ['Cors'])) add('CORS settings', where);
    if (properties.DefinitionBody || properties.DefinitionUri) add('OpenAPI definitions', where);
  };

  for (const properties of Object.values(content.Globals ?? {}))
    inspect('Globals', properties ?? {});
  for (const name of Object.keys(content.Conditions ?? {})) add('conditions', name);
  for (const [id, resource] of Object.entries(resources)) {
    const { Type = '', Properties: properties } = resource ?? {};
    for (const [feature, types] of Object.entries(RESOURCE_TYPES))
      if (types.test(Type)) add(feature, id);
    if (
      /^AWS::(?:Serverless|Lambda)::Function$/.test(Type) &&
      !functions.some((one) => one.id === id)
    )
      add("functions that aren't SAM functions with Node code in a folder", id);
    if (!/^AWS::Serverless::(?:Function|Api|HttpApi)$/.test(Type)) continue;
    inspect(id, properties);
    for (const event of Object.values(properties?.Events ?? {})) {
      const type = event?.Type ?? '';
      if (type === 'Api' || type === 'HttpApi') inspect(id, event?.Properties ?? {});
      else if (!(workers.includes(id) && TICKS.includes(type)))
        add('event sources', `${type} of ${id}`);
    }
  }
  return [...gaps].map(
    ([feature, places]) => `not emulated: ${feature} (${[...places].join(', ')})`,
  );
}

/** Returns a warning for each env file that `sam build` would pack into an unbundled function. */
export function listPackedSecrets(functions: readonly SamFunction[]): string[] {
  return functions
    .filter(({ esbuild }) => esbuild === undefined)
    .flatMap(({ folder }) => {
      // SAM runs `npm pack`, or copies the whole folder if that has no package.json.
      const manifest = readJsonFile<{ files?: unknown }>(join(folder, 'package.json'));
      if (manifest?.files) return [];
      const list = ['.npmignore', '.gitignore'].find((name) => existsSync(join(folder, name)));
      const ignored = manifest && list ? readText(join(folder, list)).split('\n') : [];
      // In an ignore file, `*` also matches a leading dot.
      const isIgnored = (name: string): boolean =>
        ignored.some((line) =>
          posix.matchesGlob(
            name.replace('.', '_'),
            line
              .trim()
              .replace(/^(?:\*\*)?\//, '')
              .replace(/^(\*?)\./, '$1_'),
          ),
        );
      const remedy = manifest ? 'Add it to .npmignore.' : 'Move it out of that folder.';
      return ENV_FILES.filter((name) => existsSync(join(folder, name)) && !isIgnored(name)).map(
        (name) => `"sam build" would deploy ${join(folder, name)} with your code. ${remedy}`,
      );
    });
}

/** True only if the template shows that `caller` may not invoke `target` on AWS. */
export function lacksPermission(
  { resources, evaluate }: Template,
  caller: SamFunction,
  target: SamFunction,
): boolean {
  const toList = (value: unknown): unknown[] => [value ?? []].flat();
  const covers = (patterns: unknown, text: string): boolean =>
    toList(patterns).some((one) => {
      // The account and the region of an ARN can only be those of the deploy.
      const pattern = evaluate(one)?.replace(/^arn:.*:function:/, '') ?? '*';
      return posix.matchesGlob(
        text.toLowerCase(),
        pattern.replace(/^arn:.*\*$/, '*').toLowerCase(),
      );
    });
  const isTarget = (patterns: unknown): boolean =>
    covers(patterns, target.name) ||
    toList(patterns).some((one) => evaluate(one)?.includes(`${target.name}:`));
  const allows = (policy: unknown): boolean => {
    if (typeof policy === 'string')
      return /:\d+:policy\//.test(policy) || INVOKING.test(policy.replace(/.*\//, ''));
    const [kind = ''] = Object.keys(policy ?? {});
    if (kind === 'LambdaInvokePolicy') return isTarget(valueAt(policy, [kind, 'FunctionName']));
    if (kind === 'Ref' || kind.startsWith('Fn::')) {
      const arn = kind === 'Ref' ? undefined : evaluate(policy);
      return arn === undefined || allows(arn);
    }
    const document = valueAt(policy, ['PolicyDocument']) ?? policy;
    return toList(valueAt(document, ['Statement'])).some(
      (statement) =>
        valueAt(statement, ['Effect']) !== 'Deny' &&
        covers(valueAt(statement, ['Action']) ?? '*', 'lambda:InvokeFunction') &&
        isTarget(valueAt(statement, ['Resource']) ?? '*'),
    );
  };
  // A role of its own can get permissions from anywhere, even from another stack.
  if (caller.properties.Role) return false;
  const mentions = (value: unknown, id: string): boolean =>
    JSON.stringify(value ?? null).includes(`"${id}"`);
  const isGrantedElsewhere =
    mentions(resources[caller.id]?.Connectors, target.id) ||
    Object.values(resources).some((one) =>
      one?.Type === 'AWS::Serverless::Connector'
        ? mentions(one, caller.id) && mentions(one, target.id)
        : one?.Type?.startsWith('AWS::IAM::') && mentions(one, `${caller.id}Role`),
    );
  return !isGrantedElsewhere && !toList(caller.properties.Policies).some(allows);
}
