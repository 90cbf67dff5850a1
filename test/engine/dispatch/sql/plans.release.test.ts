/** What the dispatcher reads of long queues. */
