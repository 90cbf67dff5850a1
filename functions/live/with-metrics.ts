import type { MetricsSource } from '../../shared/metrics/kept-metrics.ts';
import type { LiveFeed } from './live-feed.ts';

/** Returns a feed that also tells the metrics cache about each change. */
export function withMetrics(metrics: MetricsSource, feed: LiveFeed): LiveFeed {
  return {
    polls: feed.polls ?? false,
    changed: () => {
      void metrics.changed();
      feed.changed();
    },
    open: (viewer) => feed.open(viewer),
  };
}
