/** What the overview reads of a long queue. */
