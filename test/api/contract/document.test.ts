import { Validator } from '@seriousme/openapi-schema-validator';
import { describe, expect, test } from 'vitest';

import { MESSAGES } from '../../../functions/http/openapi.ts';
import { OPERATIONS } from '../../../shared/api/operations.ts';
import { CALLS } from '../../../shared/api/routes.ts';
import { isJsonObject } from '../../../shared/lib/json.ts';
import type { JsonValue } from '../../../shared/lib/json.ts';
import { createSchemaJudge } from './support/answer-checker.ts';
import { breakingChanges } from '../../../infra/generate/openapi/breaking-changes.ts';
import {
  GENERATED,
  readDocument,
  RELEASED_FILE,
} from '../../../infra/generate/openapi/documents.ts';
import { lookUp, objectAt } from '../../../infra/generate/openapi/look-up.ts';

describe('S2.9 the OpenAPI document', () => {
  test('is valid OpenAPI 3.1', { tags: 'slow' }, async () => {
    const { valid, errors } = await new Validator().validate(structuredClone(GENERATED));
    expect({ valid, errors }).toEqual({ valid: true, errors: undefined });
  });

  test('has the same calls as the client: otherwise run "npm run openapi"', () => {
    expect(CALLS).toEqual(Object.fromEntries(OPERATIONS.map(({ id, route }) => [id, route])));
  });

  test('does not break clients of the released version', () => {
    const broken = breakingChanges(readDocument(RELEASED_FILE), GENERATED);
    expect(
      broken,
      'Clients rely on docs/openapi.released.json. Keep what they use, or raise the first number of CONTRACT_VERSION and run: npm run openapi -- --release',
    ).toEqual([]);
  });

  test('has no broken references', () => {
    const refs = [...strings(GENERATED)].filter((text) => text.startsWith('#/'));
    expect(refs.length).toBeGreaterThan(100);
    expect(refs.filter((ref) => lookUp(GENERATED, ref) === undefined)).toEqual([]);
  });

  test('has no pattern with a Unicode property, which Python rejects', () => {
    expect([...strings(GENERATED)].filter((text) => /\\p\{/i.test(text))).toEqual([]);
  });

  test('has a unique name for each operation', () => {
    expect(new Set(OPERATIONS.map(({ id }) => id)).size).toBe(OPERATIONS.length);
  });

  test('has no unused schema', () => {
    const used = new Set([...strings(GENERATED)].filter((text) => text.startsWith('#/')));
    const schemas = objectAt(GENERATED, objectAt(GENERATED, GENERATED['components'])['schemas']);
    const unused = Object.keys(schemas).filter((name) => !used.has(`#/components/schemas/${name}`));
    expect(unused).toEqual([]);
  });
});

describe('S2.9 the examples match their schemas', { tags: 'slow' }, () => {
  const judge = createSchemaJudge(GENERATED);
  const nameOf = (schema: unknown) =>
    Object.entries(MESSAGES).find(([, message]) => message === schema)?.[0] ?? 'no message';
  const examples = OPERATIONS.flatMap(({ id, body, example, responses }) => [
    ...(body === undefined ? [] : [{ at: `${id} request`, schema: nameOf(body), example }]),
    ...Object.entries(responses).flatMap(([status, answer]) =>
      answer.body === undefined || answer.example === undefined
        ? []
        : [{ at: `${id} ${status}`, schema: nameOf(answer.body), example: answer.example }],
    ),
  ]);
  test.each(examples)('$at', ({ schema, example }) => {
    expect(judge(`#/components/schemas/${schema}`, example ?? null)).toBeUndefined();
  });
});

function* strings(value: JsonValue): Generator<string> {
  if (typeof value === 'string') yield value;
  else if (Array.isArray(value))
    for (const item of value as readonly JsonValue[]) yield* strings(item);
  else if (isJsonObject(value)) for (const item of Object.values(value)) yield* strings(item);
}
