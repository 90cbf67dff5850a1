const DIGITS_PER_BIN = 12;
const BINS_PER_DOUBLING = 4;

/**
 * Reads a percentile in milliseconds from a histogram of the table `leasehold.stats`; null if it is empty.
 *
 * @param histogram the digits of the number: twelve per bin, with bin 0 at the right
 * @example percentileMs('3000000000001', 95) // bin 1 has three of the four values
 */
export function percentileMs(histogram: string, percent: number): number | null {
  const sums: number[] = [];
  let total = 0;
  for (let end = histogram.length; end > 0; end -= DIGITS_PER_BIN) {
    total += Number(histogram.slice(Math.max(end - DIGITS_PER_BIN, 0), end));
    sums.push(total);
  }
  if (total === 0) return null;
  const bin = sums.findIndex((sum) => sum * 100 >= total * percent);
  return Math.round(2 ** (bin / BINS_PER_DOUBLING));
}
