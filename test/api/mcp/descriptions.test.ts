/** An agent knows only these descriptions. They must be complete and correct. */
import { Ajv2020 } from 'ajv/dist/2020.js';
import { describe, expect, test } from 'vitest';

import { INSTRUCTIONS } from '../../../functions/mcp/prompts.ts';
import { objectSchema } from '../../../functions/mcp/server.ts';
import { TOOLS } from '../../../functions/mcp/tools.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';

interface Property {
  readonly description?: string;
}

const NAMES = new Set(TOOLS.map(({ name }) => name));
const cases = TOOLS.map((tool) => ({ name: tool.name, tool }));

/** Words in backticks that look like names of tools. */
function namedTools(text: string): string[] {
  return [...text.matchAll(/`([a-z]+(?:_[a-z]+)*)`/g)].map(([, word = '']) => word);
}

describe('descriptions of the tools', () => {
  test('have names that differ', () => {
    expect(NAMES.size).toBe(TOOLS.length);
  });

  test.each(cases)('$name describes each of its fields, and accepts no other', ({ tool }) => {
    const { properties, additionalProperties } = objectSchema(tool.input);
    expect(additionalProperties).toBe(false);
    const undescribed = Object.entries(properties as Record<string, Property>)
      .filter(([, { description = '' }]) => description === '')
      .map(([field]) => field);
    expect(undescribed).toEqual([]);
  });

  test.each(cases)('$name has schemas that clients can compile', { tags: 'slow' }, ({ tool }) => {
    const ajv = new Ajv2020({ strict: false, validateFormats: false });
    ajv.compile(objectSchema(tool.input));
    if (tool.output === undefined) return;
    const output = objectSchema(tool.output);
    ajv.compile(output);
    // New fields may be added to responses.
    expect(output['additionalProperties']).toBeUndefined();
  });

  test.each(cases)('$name is marked as read-only only if it changes nothing', ({ tool }) => {
    expect(tool.hints.readOnlyHint === true).toBe(tool.scope === 'read');
  });

  test('refer only to tools and fields that exist', () => {
    const fields = new Set(
      TOOLS.flatMap(({ input, output }) =>
        [input, ...(output === undefined ? [] : [output])].flatMap((schema) =>
          JSON.stringify(objectSchema(schema)).match(/[a-z]+(?:_[a-z]+)*/g),
        ),
      ),
    );
    const documents = new Set(['jobs', 'next_cursor', 'more', 'actor', 'asked_for_human']);
    const unknown = TOOLS.flatMap(({ description }) => namedTools(description)).filter(
      (word) => !NAMES.has(word) && !fields.has(word) && !documents.has(word),
    );
    expect(unknown).toEqual([]);
  });

  test('the instructions explain how to take and finish a job, with tools that exist', () => {
    for (const name of ['claim', 'heartbeat', 'complete', 'fail', 'release', 'snooze']) {
      expect(NAMES).toContain(name);
      expect(INSTRUCTIONS).toMatch(new RegExp(`\\b${name}\\b`));
    }
    const named = INSTRUCTIONS.match(/\b[a-z]+(?:_[a-z]+)+\b/g) ?? [];
    const values = new Set(['lease_lost', 'fencing_token', 'lease_expires_at', 'claim_id']);
    const others = ['idempotency_key', 'retry_after_seconds'];
    const unknown = named.filter(
      (word) => !NAMES.has(word) && !values.has(word) && !others.includes(word),
    );
    expect(unknown).toEqual([]);
  });

  test('docs/guides/mcp.md lists the tools with their scopes', () => {
    const page = readIfPresent('docs/guides/mcp.md') ?? '';
    const rows = [...page.matchAll(/^\| `(\w+)` +\| (`\w+`(?: or `\w+`)?) +\|/gm)].map(
      ([, name, scope]) => ({
        name,
        scope,
      }),
    );
    expect(rows).toEqual(
      TOOLS.map(({ name, scope }) => ({ name, scope: `\`${[scope].flat().join('` or `')}\`` })),
    );
  });
});
