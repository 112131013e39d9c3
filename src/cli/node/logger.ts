import { isatty } from 'node:tty'
import { pino } from 'pino'
import type { Logger, LogLevel } from '../../base/platform/logger.ts'
import { withoutSecrets } from '../../base/protocol/keys/redaction.ts'
import { journalPrefix } from '../journal.ts'
import { formatLogEntry } from '../log-format.ts'
import { type LogSink, sinkFor } from '../log-sink.ts'
import { LOG_LEVELS } from './start-settings.ts'

export function stderrLogger(level: LogLevel, base: object | null = null): Logger {
  const lines = sinkFor(2)
  return isatty(2) ? terminalLogger(level, lines, base) : jsonLogger(level, lines, base)
}

function jsonLogger(level: LogLevel, lines: LogSink, base: object | null): Logger {
  const formatters = { level: (label: string) => ({ level: label }) }
  let prefix = ''
  const write = (line: string): void => lines.write(prefix + withoutSecrets(line))
  const out = pino({ level, base, formatters }, { write })
  return {
    log: (entryLevel, event, fields) => {
      prefix = journalPrefix(entryLevel)
      out[entryLevel](fields ?? {}, event)
    },
    isEnabled: (entryLevel) => out.isLevelEnabled(entryLevel),
    get linesDropped() {
      return lines.dropped
    }
  }
}

function terminalLogger(level: LogLevel, lines: LogSink, base: object | null): Logger {
  // `hasColors` respects NO_COLOR and FORCE_COLOR.
  const hasColors = process.stderr.hasColors?.() === true
  const isEnabled = (entryLevel: LogLevel): boolean =>
    LOG_LEVELS.indexOf(entryLevel) <= LOG_LEVELS.indexOf(level)
  return {
    log: (entryLevel, event, fields = {}) => {
      if (!isEnabled(entryLevel)) return
      const entry = { level: entryLevel, time: Date.now(), event, fields: { ...base, ...fields } }
      lines.write(withoutSecrets(formatLogEntry(entry, hasColors)))
    },
    isEnabled,
    get linesDropped() {
      return lines.dropped
    }
  }
}
