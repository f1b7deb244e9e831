export type LogLevel = 'debug' | 'info' | 'warn' | 'error';

/** A line in the format `json`, from which the other formats are made. */
export interface LogRecord {
  readonly time: string;
  readonly level: LogLevel;
  readonly msg: string;
  readonly [field: string]: unknown;
}
