import { expect, test, vi } from 'vitest';
import { z } from 'zod';

import { defineJob } from '../../../shared/handlers/define-job.ts';
import type { Job } from '../../../shared/handlers/define-job.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import { RecordingLog } from '../../support/recording-log.ts';

function job(fields: object = {}): Job {
  return defineJob({
    queue: 'q',
    type: 't',
    schema: z.unknown(),
    run: () => undefined,
    ...fields,
  });
}

test('finds handlers by queue and type, and knows which queues have one', () => {
  const registry = createRegistry([job(), job({ type: 'u' })]);
  expect(registry.getQueue('q')?.find('u')).toMatchObject({ queue: 'q', type: 'u' });
  expect(registry.getQueue('other')?.find('t')).toBeUndefined();
  expect(registry.getQueue('q')?.find('toString')).toBeUndefined();
  expect([registry.serves('q'), registry.serves('other')]).toEqual([true, false]);
});

test('uses the longest lease time of the handlers in a queue', () => {
  const registry = createRegistry([job({ lease: '10 s' }), job({ type: 'u', lease: '90 s' })]);
  expect(registry.getQueue('q')?.leaseSeconds).toBe(90);
  expect(createRegistry([job({ lease: '10 s' })]).getQueue('q')?.leaseSeconds).toBe(10);
});

test('uses the longest run time of the handlers in a queue', () => {
  const registry = createRegistry([
    job({ timeout: '9 s' }),
    job({ type: 'u', timeout: '25 s' }),
    job({ type: 'v' }),
    job({ queue: 'other' }),
  ]);
  expect(registry.getQueue('q')?.timeoutSeconds).toBe(25);
  expect(registry.getQueue('other')?.timeoutSeconds).toBeUndefined();
});

test.each<[string, object[]]>([
  ['is defined twice', [{}, {}]],
  ['has a queue that', [{ queue: '..' }]],
  ['has a type that', [{ type: ' t' }]],
  ['has a lease of 3601 s', [{ lease: '3601 s' }]],
  ['has a progressEvery of 0 s', [{ progressEvery: '0 s' }]],
  ['has a timeout of 86401 s', [{ timeout: '86401 s' }]],
])('refuses at start a handler that %s', (fault, handlers) => {
  expect(() => createRegistry(handlers.map((fields) => job(fields)))).toThrow(fault);
});

test('C.1 caps a timeout that is longer than its host allows, and warns at the start', () => {
  const seconds = 60;
  const timeLimit = { name: 'The host', maxTimeoutSeconds: seconds };
  const most = job({ timeout: `${seconds} s` });
  const registry = createRegistry([most, job({ type: 'u', timeout: `${seconds + 1} s` })]);
  const log = new RecordingLog();
  const warn = vi.spyOn(log, 'warn');
  registry.capTimeouts(timeLimit, log);
  expect(warn.mock.calls).toMatchObject([['timeout_capped', { type: 'u', seconds }]]);
  expect(registry.getQueue('q')?.timeoutSeconds).toBe(seconds);
  expect(['t', 'u'].map((type) => registry.getQueue('q')?.find(type)?.isCapped)).toEqual([
    undefined,
    true,
  ]);
});

test('leaves out jobs that this app only adds', () => {
  expect(createRegistry([defineJob({ type: 'elsewhere' })]).serves('elsewhere')).toBe(false);
});
