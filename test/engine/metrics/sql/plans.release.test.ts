/** What the metrics read of a long queue. */
