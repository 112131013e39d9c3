export type LogLevel = 'trace' | 'debug' | 'info' | 'warn' | 'error' | 'fatal'

/** Every line has `level`, `time` and `msg` already, and JSON parsers would keep only the field. */
export type LogFields = Readonly<Record<string, unknown>> & {
  readonly [Name in 'level' | 'time' | 'msg']?: never
}

/** Structured logging for operators. User data must never be logged. */
export interface Logger {
  log(level: LogLevel, event: string, fields?: LogFields): void
  /** Whether `level` is logged. If this method is missing, `debug` and `trace` are off. */
  isEnabled?(level: LogLevel): boolean
  /** The number of lines dropped because the log's reader did not keep up. */
  readonly linesDropped?: number
}

export const silentLogger: Logger = { log: () => {} }
