import { describe, expect, test } from 'vitest';
import { median, percentile, ratio, spread, spreadText } from '../../bench/support/stats.ts';

describe('the statistics of a benchmark', () => {
  test('the median is the middle value, or the mean of the middle two', () => {
    expect(median([9, 1, 5])).toBe(5);
    expect(median([10, 2, 1, 4])).toBe(3);
    expect(median([])).toBeNaN();
  });

  test('a percentile is one of the measured values', () => {
    const hundred = Array.from({ length: 100 }, (_, index) => 100 - index);
    expect(percentile(hundred, 50)).toBe(50);
    expect(percentile(hundred, 99)).toBe(99);
    expect(percentile([7], 99)).toBe(7);
    expect(percentile([1, 2, 3], 0)).toBe(1);
    expect(percentile([], 50)).toBeNaN();
  });

  test('computing a spread does not change the samples', () => {
    const samples = [3, 1, 2];
    expect(spread(samples)).toEqual({ median: 2, min: 1, max: 3, samples: 3 });
    expect(samples).toEqual([3, 1, 2]);
  });

  test('a ratio to zero is not a number', () => {
    expect(ratio(6, 3)).toBe(2);
    expect(ratio(6, 0)).toBeNaN();
  });

  test('a table shows the median with its range', () => {
    expect(spreadText([1720.4, 1690, 1744])).toBe('1,720 (1,690–1,744)');
    expect(spreadText([0.5], 2)).toBe('0.50 (0.50–0.50)');
    expect(spreadText([])).toBe('–');
  });
});
