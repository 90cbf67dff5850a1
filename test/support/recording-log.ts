import type { Logger, LogFields } from '../../shared/lib/ports.ts';

export interface LogLine {
  readonly level: 'info' | 'warn' | 'error';
  readonly event: string;
  readonly fields: LogFields;
}

/** A log that stores its lines for the test. */
export class RecordingLog implements Logger {
  readonly lines: LogLine[] = [];

  info(event: string, fields: LogFields = {}): void {
    this.lines.push({ level: 'info', event, fields });
  }

  warn(event: string, fields: LogFields = {}): void {
    this.lines.push({ level: 'warn', event, fields });
  }

  error(event: string, fields: LogFields = {}): void {
    this.lines.push({ level: 'error', event, fields });
  }

  get events(): string[] {
    return this.lines.map(({ event }) => event);
  }

  /** All lines as one text. */
  get text(): string {
    return JSON.stringify(this.lines);
  }
}
