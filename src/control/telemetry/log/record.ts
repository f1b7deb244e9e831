export type LogLevel = 'debug' | 'info' | 'warn' | 'error';

/** A log line in the `json` format, from which the other formats are derived. */
export interface LogRecord {
  readonly time: string;
  readonly level: LogLevel;
  readonly msg: string;
  readonly [field: string]: unknown;
}
