/** Payloads, and the body that must arrive for each. */
const typed = (type: string, body: unknown) => ({ headers: { 'Content-Type': type }, body });
const JSON_TYPE = 'application/json';

export const BODIES: readonly (readonly [name: string, payload: object, sent: string])[] = [
  ['an object', { body: { a: [1, null], b: 'x' } }, '{"a":[1,null],"b":"x"}'],
  ['a date', { body: { at: new Date(0) } }, '{"at":"1970-01-01T00:00:00.000Z"}'],
  ['an emoji', { body: '🙄 Plaça — <p>&\u2028' }, '"🙄 Plaça — <p>&\u2028"'],
  ['a NUL', { body: { a: '\0' } }, String.raw`{"a":"\u0000"}`],
  ['no body', {}, ''],
  ['null', { body: null }, 'null'],
  ['digits in a string', { body: '42' }, '"42"'],
  ['text that only starts like JSON', { body: '[urgent] call' }, '"[urgent] call"'],
  ['a Set', { body: { ids: new Set([1, 2]) } }, '{"ids":[1,2]}'],
  ['a Map', { body: new Map([['a', 1]]) }, '[["a",1]]'],
  ['a bigint', { body: { id: 2n ** 64n } }, '{"id":"18446744073709551616"}'],
  ['bytes', { body: { file: Uint8Array.of(1, 2, 3) } }, '{"file":"AQID"}'],
  ['XML', typed('text/xml; charset=UTF-8', '<a b="ü"/>'), '<a b="ü"/>'],
  ['a form', typed('application/x-www-form-urlencoded', 'a=1&b=2'), 'a=1&b=2'],
  ['JSON text', typed(JSON_TYPE, '{"b": 1.0, "a": 2}'), '{"b": 1.0, "a": 2}'],
  ['other text under a JSON type', typed('application/ld+json', 'hello'), '"hello"'],
  ['an object under a text type', typed('text/plain', { a: 1 }), '{"a":1}'],
];
