import { describe, expect, test } from 'vitest';
import { optionNames, parseParameters } from '../../bench/support/parse-parameters.ts';
import { readArguments } from '../../bench/support/read-arguments.ts';

const KNOWN = ['package', 'burst'];
const DEFAULTS = { clients: [1, 8] as readonly number[], cleanSeconds: 10 };

describe('the command line of a benchmark', () => {
  test('separates names, flags and parameters', () => {
    const given = readArguments(
      ['burst', '--short', '--json', 'out.json', '--clients', '4'],
      KNOWN,
    );
    expect(given).toEqual({
      names: ['burst'],
      short: true,
      write: false,
      help: false,
      json: 'out.json',
      parameters: new Map([['clients', '4']]),
    });
  });

  test.each([
    [['nothing'], 'Unknown benchmark: nothing'],
    [['burst', '--json'], '--json needs a value'],
    [['burst', 'package', '--json', 'out.json'], '--json works with one benchmark only'],
    [['burst', '--short', '--write'], '--write does not work with --short'],
  ])('%j is refused', (given, message) => {
    expect(() => readArguments(given, KNOWN)).toThrow(message);
  });

  test('a parameter replaces only its own default', () => {
    expect(parseParameters(DEFAULTS, new Map([['clients', '2,16']]))).toEqual({
      clients: [2, 16],
      cleanSeconds: 10,
    });
    expect(parseParameters(DEFAULTS, new Map([['clean-seconds', '0.5']]))).toEqual({
      clients: [1, 8],
      cleanSeconds: 0.5,
    });
    expect(optionNames(DEFAULTS)).toEqual(['--clients', '--clean-seconds']);
  });

  test('a list of words can only be narrowed', () => {
    const defaults = { loads: ['empty', 'mixed', 'io-1s'] };
    expect(parseParameters(defaults, new Map([['loads', 'io-1s,empty']]))).toEqual({
      loads: ['empty', 'io-1s'],
    });
    expect(() => parseParameters(defaults, new Map([['loads', 'full']]))).toThrow(
      '--loads full: choose from empty,mixed,io-1s',
    );
  });

  test.each([
    ['minutes', '2', '--minutes: unknown option. This benchmark has --clients, --clean-seconds'],
    ['clients', 'many', '--clients many: must be a number'],
    ['clients', '-1', '--clients -1: must be a number'],
    ['clean-seconds', '1,2', '--clean-seconds: must be a single number'],
  ])('--%s %s is refused', (name, value, message) => {
    expect(() => parseParameters(DEFAULTS, new Map([[name, value]]))).toThrow(message);
  });
});
