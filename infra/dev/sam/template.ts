/** Finds and reads a SAM template. Both `leasehold sam` and `leasehold init` rely on this. */
import { existsSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { isMap, isScalar, isSeq, parseDocument, visit, YAMLMap } from 'yaml';

import { valueAt } from '../../../shared/lib/json.ts';
import { readText } from '../text-files.ts';

export const REGION = 'us-east-1';
const ACCOUNT = '000000000000';
const FUNCTION = 'AWS::Serverless::Function';
const PSEUDO_PARAMETERS: Readonly<Record<string, string>> = {
  'AWS::StackName': 'local',
  'AWS::Region': REGION,
  'AWS::Partition': 'aws',
  'AWS::AccountId': ACCOUNT,
  'AWS::URLSuffix': 'amazonaws.com',
};

type Entries<Value> = Readonly<Record<string, Value | undefined>>;

/** The parts of a template that we read. An `unknown` value may be an intrinsic function. */
export interface Content {
  readonly Parameters?: Entries<{ readonly Type?: string; readonly Default?: unknown }>;
  readonly Mappings?: unknown;
  readonly Conditions?: Entries<unknown>;
  readonly Globals?: Entries<Properties>;
  readonly Resources?: Entries<Resource>;
}

export interface Resource {
  readonly Type?: string;
  readonly Condition?: string;
  readonly Properties?: Properties;
  readonly Metadata?: { readonly BuildMethod?: string; readonly BuildProperties?: BuildProperties };
  readonly Connectors?: Entries<Resource>;
}

export interface Properties {
  readonly FunctionName?: unknown;
  readonly CodeUri?: unknown;
  readonly InlineCode?: unknown;
  readonly PackageType?: unknown;
  readonly Handler?: unknown;
  readonly Runtime?: unknown;
  readonly Timeout?: unknown;
  readonly MemorySize?: unknown;
  readonly Layers?: unknown;
  readonly FunctionUrlConfig?: unknown;
  readonly Role?: unknown;
  readonly Policies?: unknown;
  readonly Method?: unknown;
  readonly Path?: unknown;
  readonly PayloadFormatVersion?: unknown;
  readonly Auth?: unknown;
  readonly Cors?: unknown;
  readonly CorsConfiguration?: unknown;
  readonly DefinitionBody?: unknown;
  readonly DefinitionUri?: unknown;
  readonly Environment?: { readonly Variables?: Entries<unknown> };
  readonly Events?: Entries<Resource>;
}

export interface BuildProperties {
  readonly EntryPoints?: readonly string[];
  readonly Format?: string;
  readonly Target?: string;
  readonly External?: readonly string[];
  readonly Packages?: string;
  readonly MainFields?: string;
  readonly Banner?: readonly string[];
  readonly Loader?: readonly string[];
  readonly Define?: Readonly<Record<string, string>>;
}

export interface Template {
  /** The parsed file, with intrinsic functions in their long form. */
  readonly content: Content;
  readonly resources: Entries<Resource>;
  /** The functions that run Node code from a folder on this machine. */
  readonly functions: readonly SamFunction[];
  /** Returns a value as text, or undefined if only a deploy can tell it. */
  readonly evaluate: (value: unknown) => string | undefined;
}

export interface SamFunction {
  /** The logical id. */
  readonly id: string;
  readonly name: string;
  readonly arn: string;
  readonly folder: string;
  readonly handler: string;
  readonly timeoutMs: number;
  readonly memoryMb: string;
  /** A variable is undefined if only a deploy can tell its value. */
  readonly variables: Readonly<Record<string, string | undefined>>;
  /** The `BuildProperties`, if SAM builds the function with esbuild. */
  readonly esbuild: BuildProperties | undefined;
  readonly routes: readonly Route[];
  /** The function's `Properties`, with those of `Globals`. */
  readonly properties: Properties;
}

export interface Route {
  readonly method: string;
  readonly path: string;
  /** The payload format: 1.0 for a REST API, and 2.0 for an HTTP API or a function URL. */
  readonly version: '1.0' | '2.0';
}

/** Looks in the parent folders too, because `sam init` puts the package below the template. */
export function findTemplate(start: string): string | undefined {
  const folder = resolve(start);
  const found = ['template.yaml', 'template.yml', 'template.json']
    .map((name) => join(folder, name))
    .find((path) => readText(path).includes('AWS::Serverless'));
  const isTop = existsSync(join(folder, '.git')) || folder === dirname(folder);
  return found ?? (isTop ? undefined : findTemplate(dirname(folder)));
}

/** Returns the Node functions of the app's template, or none if it has no valid template. */
export function listFunctions(folder: string): readonly SamFunction[] {
  const path = findTemplate(folder);
  try {
    return path === undefined ? [] : readTemplate(path).functions;
  } catch {
    return [];
  }
}

/** @throws if the file isn't valid YAML or JSON, or has no resources */
export function readTemplate(path: string): Template {
  const content: Content = parseTemplate(readText(path));
  const resources = content.Resources;
  if (typeof resources !== 'object' || resources === null)
    throw new Error('It has no "Resources".');
  const evaluate = createEvaluator(content);
  const functions = Object.keys(resources)
    .filter((id) => resources[id]?.Type === FUNCTION)
    .flatMap((id) => readFunction(id, content, evaluate, dirname(path)) ?? []);
  return { content, resources, functions, evaluate };
}

/** Parses a template, and turns short forms such as `!Ref X` into `{ Ref: 'X' }`. */
export function parseTemplate(text: string): Record<string, Entries<never>> {
  // As in SAM, the last of two equal keys wins.
  const document = parseDocument(text, { merge: true, uniqueKeys: false, logLevel: 'silent' });
  if (document.errors[0]) throw new Error(document.errors[0].message);
  visit(document, (_, node) => {
    if (!(isScalar(node) || isSeq(node) || isMap(node)) || !node.tag?.startsWith('!'))
      return undefined;
    const long = Object.assign(new YAMLMap(), node.anchor && { anchor: node.anchor });
    long.set(node.tag === '!Ref' ? 'Ref' : `Fn::${node.tag.slice(1)}`, node);
    delete node.tag;
    delete node.anchor;
    return long;
  });
  return (document.toJS({ maxAliasCount: -1 }) ?? {}) as Record<string, Entries<never>>;
}

function createEvaluator({ Parameters, Mappings, Resources }: Content): Template['evaluate'] {
  /** Like `sam local`, we use a resource's logical id as its name. */
  const lookUp = (reference: string): string | undefined => {
    const [id = '', attribute] = reference.split('.');
    const resource = Resources?.[id];
    if (resource === undefined) {
      const { Type = '', Default } = Parameters?.[id] ?? {};
      // The default of an SSM parameter is its name, not its value.
      return PSEUDO_PARAMETERS[id] ?? (Type.startsWith('AWS::SSM') ? undefined : evaluate(Default));
    }
    const isFunction = resource?.Type === FUNCTION;
    const name = (isFunction && evaluate(resource.Properties?.FunctionName)) || id;
    if (attribute === undefined) return name;
    if (attribute !== 'Arn') return undefined;
    const service = isFunction ? 'lambda' : String(resource?.Type).split('::')[1]?.toLowerCase();
    return `arn:aws:${service}:${REGION}:${ACCOUNT}:${isFunction ? 'function:' : ''}${name}`;
  };
  const concat = (parts: readonly (string | undefined)[] | undefined, separator: string) =>
    parts?.includes(undefined) ? undefined : parts?.join(separator);
  const evaluate = (value: unknown): string | undefined => {
    if (value === undefined || value === null) return undefined;
    if (typeof value === 'string') return value.includes('{{resolve:') ? undefined : value;
    if (typeof value !== 'object') return JSON.stringify(value);
    const [name, argument] = Object.entries(value as Entries<unknown>)[0] ?? [];
    const list: unknown[] = [argument].flat();
    const [first, second] = list;
    if (name === 'Ref' || name === 'Fn::GetAtt') return lookUp(list.join('.'));
    if (name === 'Fn::Join' && Array.isArray(second))
      return concat(second.map(evaluate), String(first));
    if (name === 'Fn::FindInMap')
      return evaluate(
        valueAt(
          Mappings,
          list.slice(0, 3).map((key) => evaluate(key) ?? ''),
        ),
      );
    if (name !== 'Fn::Sub') return undefined;
    const parts = evaluate(first)
      ?.split(/\$\{([^!}]+)\}/)
      .map((part, at) => {
        if (at % 2 === 0) return part.replaceAll('${!', '${');
        const given = valueAt(second, [part]);
        return given === undefined ? lookUp(part) : evaluate(given);
      });
    return concat(parts, '');
  };
  return evaluate;
}

function readFunction(
  id: string,
  { Globals, Resources }: Content,
  evaluate: Template['evaluate'],
  base: string,
): SamFunction | undefined {
  const { Properties, Metadata } = Resources?.[id] ?? {};
  const properties: Properties = { ...Globals?.['Function'], ...Properties };
  const { CodeUri: code = '.', Handler: handler } = properties;
  const isNode = (evaluate(properties.Runtime) ?? 'nodejs').startsWith('nodejs');
  const isLocal = typeof code === 'string' && !/^s3:|\.zip$/.test(code) && !properties.InlineCode;
  if (!isNode || !isLocal || properties.PackageType === 'Image' || typeof handler !== 'string')
    return undefined;
  const variables = {
    ...Globals?.['Function']?.Environment?.Variables,
    ...Properties?.Environment?.Variables,
  };
  const routes = Object.values(properties.Events ?? {})
    .filter((event) => event?.Type === 'Api' || event?.Type === 'HttpApi')
    .map((source): Route => {
      const { Type, Properties: event } = source ?? {};
      const isOld = Type === 'Api' || Number(event?.PayloadFormatVersion) === 1;
      return {
        method: (evaluate(event?.Method) ?? 'ANY').toUpperCase(),
        path: evaluate(event?.Path) ?? '$default',
        version: isOld ? '1.0' : '2.0',
      };
    });
  return {
    id,
    name: evaluate({ Ref: id }) ?? id,
    arn: evaluate({ 'Fn::GetAtt': [id, 'Arn'] }) ?? id,
    folder: resolve(base, code),
    handler,
    timeoutMs: Number(evaluate(properties.Timeout) ?? (properties.Timeout ? 900 : 3)) * 1000,
    memoryMb: evaluate(properties.MemorySize) ?? '128',
    variables: Object.fromEntries(
      Object.entries(variables).map(([name, value]) => [name, evaluate(value)]),
    ),
    esbuild: Metadata?.BuildMethod === 'esbuild' ? (Metadata.BuildProperties ?? {}) : undefined,
    routes,
    properties,
  };
}

/** Finds a function by its name or ARN, with or without an alias. */
export function findByName<One extends SamFunction>(
  functions: readonly One[],
  given: string | undefined,
): One | undefined {
  const name = given?.replace(/^.*:function:/, '').split(':')[0];
  return functions.find((one) => one.name === name);
}

/** Returns the functions that run jobs. */
export function findWorkers<One extends SamFunction>(functions: readonly One[]): One[] {
  const named = functions.flatMap(
    ({ variables }) => findByName(functions, variables['LEASEHOLD_WORKER_FUNCTION']) ?? [],
  );
  if (named.length > 0) return [...new Set(named)];
  // An app with a single function needs no such variable.
  return functions.filter((one) => one.handler.endsWith('.work') || servesDashboard(one));
}

export function servesDashboard({ handler, variables }: SamFunction): boolean {
  const isOurs = Object.keys(variables).some((name) => name.startsWith('LEASEHOLD_'));
  return isOurs && /\.(?:api|stream)$/.test(handler);
}
