export type LogLevel = 'trace' | 'debug' | 'info' | 'warn' | 'error' | 'fatal'

/** Structured logging for operators. User data must never be logged. */
export interface Logger {
  log(level: LogLevel, event: string, fields?: Readonly<Record<string, unknown>>): void
  /** Whether `level` is logged. If this method is missing, `debug` and `trace` are off. */
  isEnabled?(level: LogLevel): boolean
  /** The number of lines dropped because the log's reader did not keep up. */
  readonly linesDropped?: number
}

export const silentLogger: Logger = { log: () => {} }
