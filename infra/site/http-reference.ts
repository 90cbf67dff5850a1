/**
 * Generates the site's HTTP reference from the OpenAPI document: an index of all calls, one page per tag, and a page of object
 * schemas.
 */
import { markdownTable, toSlug } from './markdown.ts';

interface Schema {
  readonly $ref?: string;
  readonly type?: string | readonly string[];
  readonly format?: string;
  readonly description?: string;
  readonly const?: unknown;
  readonly enum?: readonly unknown[];
  readonly 'x-extensible-enum'?: readonly unknown[];
  readonly default?: unknown;
  readonly minimum?: number;
  readonly maximum?: number;
  readonly items?: Schema;
  readonly anyOf?: readonly Schema[];
  readonly oneOf?: readonly Schema[];
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly required?: readonly string[];
}

/** A parameter, request body or response, or a `$ref` to one of them. */
interface Part {
  readonly $ref?: string;
  readonly name?: string;
  readonly in?: string;
  readonly required?: boolean;
  readonly description?: string;
  readonly schema?: Schema;
  readonly content?: Readonly<Record<string, { schema?: Schema; example?: unknown }>>;
}

interface Operation {
  readonly tags: readonly string[];
  readonly summary: string;
  readonly description?: string;
  readonly security?: readonly Readonly<Record<string, readonly string[]>>[];
  readonly parameters?: readonly Part[];
  readonly requestBody?: Part;
  readonly responses: Readonly<Record<string, Part>>;
}

interface Document {
  readonly info: { readonly description: string };
  readonly tags: readonly { readonly name: string }[];
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>;
  readonly components: {
    readonly schemas: Readonly<Record<string, Schema>>;
    readonly parameters: Readonly<Record<string, Part>>;
    readonly responses: Readonly<Record<string, Part>>;
  };
}

type RoutedOperation = Operation & { readonly route: string };

export function createHttpReference(json: string) {
  const document = JSON.parse(json) as Document;
  const calls = Object.entries(document.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({
      ...operation,
      route: `\`${method.toUpperCase()} ${path}\``,
    })),
  );
  const groups = document.tags.map(({ name }) => ({
    name,
    file: `${toSlug(name)}.md`,
    calls: calls.filter(({ tags }) => tags.includes(name)),
  }));
  const index = [
    '# All HTTP calls',
    document.info.description,
    'Put the path of your app in front, such as `/leasehold`. [HTTP API](../reference/http-api.md) explains the rules. Here is <a href="../openapi.json" download>the OpenAPI document</a>.',
    ...groups.flatMap((group) => [
      `## ${group.name}`,
      toTable(
        ['call', 'what it does', 'scope'],
        group.calls.map((call) => [
          call.route,
          `[${call.summary}](${group.file}#${toSlug(call.summary)})`,
          describeScope(call),
        ]),
      ),
    ]),
  ];
  const objects = Object.entries(document.components.schemas).flatMap(([name, schema]) => [
    `## ${name}`,
    schema.description ?? '',
    describeObject(schema),
  ]);
  const pages: [string, string[]][] = [
    ['index.md', index],
    ...groups.map((group): [string, string[]] => [
      group.file,
      [`# ${group.name}`, ...group.calls.flatMap((call) => describeCall(call, document))],
    ]),
    ['objects.md', ['# Objects', ...objects]],
  ];
  return {
    pages: pages.map(([file, blocks]) => [`http/${file}`, `${blocks.join('\n\n')}\n`] as const),
    sidebar: {
      text: 'HTTP calls',
      collapsed: true,
      items: pages.map(([file, [title = '']]) => ({ text: title.slice(2), link: `/http/${file}` })),
    },
  };
}

function describeCall(call: RoutedOperation, { components }: Document): string[] {
  const parameters = (call.parameters ?? []).map((one) => resolve(one, components.parameters));
  const request = Object.values(call.requestBody?.content ?? {})[0];
  const responses = Object.entries(call.responses).map(([status, one]) => {
    const { description = '', content = {} } = resolve(one, components.responses);
    const { schema, example } = Object.values(content)[0] ?? {};
    if (one.$ref === undefined) {
      return { example, row: [status, `${description} ${schema ? describeType(schema) : ''}`] };
    }
    const codes = getName(one.$ref).split('-or-');
    return {
      row: [status, codes.map((code) => `[\`${code}\`](../reference/errors.md)`).join(', ')],
    };
  });
  return [
    `## ${call.summary}`,
    `${call.route} · scope: ${describeScope(call)}`,
    call.description ?? '',
    toTable(
      ['parameter', 'type', 'meaning'],
      parameters.map(({ name = '', in: where, required, schema = {}, description }) => [
        `\`${name}\` in the ${where}${required ? ', required' : ''}`,
        describeType(schema),
        description ?? schema.description ?? '',
      ]),
    ),
    request?.schema ? describeObject(resolve(request.schema, components.schemas)) : '',
    showExample('A request', request?.example),
    toTable(
      ['status', 'meaning'],
      responses.map(({ row }) => row),
    ),
    showExample('A response', responses[0]?.example),
  ];
}

function describeScope({ security = [] }: RoutedOperation): string {
  const scopes = security.flatMap((way) => Object.values(way).flat());
  if (scopes.length > 0) return scopes.map((scope) => `\`${scope}\``).join(' or ');
  return security.length === 0 ? 'none' : 'any';
}

function describeObject(schema: Schema): string {
  const choices = schema.anyOf ?? schema.oneOf;
  if (choices) return choices.map(describeObject).join('\n\nor\n\n');
  return toTable(['field', 'type', 'meaning'], listFields(schema)) || describeType(schema);
}

/** Returns a table row for each field. Nested fields follow their parent, with names like `error.code` or `jobs[].id`. */
function listFields(schema: Schema, path = ''): string[][] {
  const { properties = {}, required = [], items, anyOf = [], oneOf = [] } = schema;
  return [
    ...(items ? listFields(items, `${path}[]`) : []),
    ...[...anyOf, ...oneOf].flatMap((choice) => listFields(choice, path)),
    ...Object.entries(properties).flatMap(([key, field]) => {
      const name = path === '' ? key : `${path}.${key}`;
      const isOptional = !required.includes(key) || field.default !== undefined;
      const row = [
        `\`${name}${isOptional ? '?' : ''}\``,
        describeType(field),
        field.description ?? '',
      ];
      return [row, ...listFields(field, name)];
    }),
  ];
}

function describeType(schema: Schema): string {
  const { $ref, type = 'any JSON', format, items, minimum, maximum = Infinity } = schema;
  if ($ref !== undefined) return `[${getName($ref)}](objects.md#${toSlug(getName($ref))})`;
  const choices = schema.anyOf ?? schema.oneOf;
  if (choices) return [...new Set(choices.map(describeType))].join(' or ');
  const words = 'const' in schema ? [schema.const] : (schema.enum ?? schema['x-extensible-enum']);
  if (words) return words.map((word) => `\`${String(word)}\``).join(', ');
  if (items) return `list of ${describeType(items)}`;
  const isBounded = minimum !== undefined && maximum < Number.MAX_SAFE_INTEGER;
  return `${format ?? [type].flat().join(' or ')}${isBounded ? `, ${minimum} to ${maximum}` : ''}`;
}

function showExample(title: string, example: unknown): string {
  if (example === undefined) return '';
  const text = typeof example === 'string' ? example : JSON.stringify(example, null, 2);
  return `::: details ${title}\n\`\`\`${typeof example === 'string' ? '' : 'json'}\n${text}\n\`\`\`\n:::`;
}

/** Returns a Markdown table, or an empty string if there are no rows. */
function toTable(head: readonly string[], rows: readonly (readonly string[])[]): string {
  return rows.length === 0 ? '' : markdownTable(head, rows);
}

function resolve<T extends { $ref?: string }>(one: T, all: Readonly<Record<string, T>>): T {
  return (one.$ref === undefined ? undefined : all[getName(one.$ref)]) ?? one;
}

function getName($ref: string): string {
  return $ref.slice($ref.lastIndexOf('/') + 1);
}
