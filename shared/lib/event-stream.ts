/** One server-sent event. */
export interface StreamMessage {
  /** The event name, or `message` if the sender didn't specify one. */
  readonly event: string;
  readonly data: string;
}

/** Stops a faulty sender from exhausting the client's memory. Our API never sends lines longer than this. */
const MAX_LINE_CHARS = 64 * 1024 * 1024;

/**
 * Incrementally parses server-sent events from chunks of text. As the HTML standard specifies, comments and events without data
 * are skipped, and an id only takes effect once its event is complete.
 */
export class EventStreamParser {
  /** The id of the last complete event, even if that event had no data. */
  lastEventId: string | undefined;
  /** How long a reader should wait before it reconnects. */
  retryMs: number | undefined;
  #rest = '';
  #event = '';
  #data: string[] = [];
  #id: string | undefined;
  #hasLines = false;

  /** True if an event has begun, but isn't complete. A stream that ends here was cut off. */
  get isInEvent(): boolean {
    return this.#hasLines || this.#rest !== '';
  }

  /** @returns the events completed by this chunk */
  push(piece: string): StreamMessage[] {
    // Hold back a trailing carriage return, because it may be the first half of a CRLF.
    const text = this.#rest + piece;
    const end = text.endsWith('\r') ? text.length - 1 : text.length;
    const lines = text.slice(0, end).split(/\r\n|\n|\r/);
    this.#rest = (lines.pop() ?? '') + text.slice(end);
    if (lines.length > 0) this.#hasLines = lines.at(-1) !== '';
    if (this.#rest.length > MAX_LINE_CHARS)
      throw new RangeError('A line of the stream is too long.');
    return lines.flatMap((line) => (line === '' ? this.#dispatch() : this.#take(line)));
  }

  #take(line: string): [] {
    const colon = line.indexOf(':');
    const name = colon === -1 ? line : line.slice(0, colon);
    const value = colon === -1 ? '' : line.slice(colon + 1).replace(/^ /, '');
    if (name === 'data') this.#data.push(value);
    if (name === 'event') this.#event = value;
    if (name === 'id' && !value.includes('\0')) this.#id = value;
    if (name === 'retry' && /^\d+$/.test(value)) this.retryMs = Number(value);
    return [];
  }

  #dispatch(): StreamMessage[] {
    const data = this.#data;
    const event = this.#event === '' ? 'message' : this.#event;
    this.lastEventId = this.#id ?? this.lastEventId;
    this.#data = [];
    this.#event = '';
    return data.length === 0 ? [] : [{ event, data: data.join('\n') }];
  }
}
