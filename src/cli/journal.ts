import { fstatSync } from 'node:fs'
import process from 'node:process'
import type { LogLevel } from '../base/platform/logger.ts'

const SYSLOG_PRIORITIES: Readonly<Record<LogLevel, number>> = {
  fatal: 2,
  error: 3,
  warn: 4,
  info: 6,
  debug: 7,
  trace: 7
}

let isJournal: boolean | undefined

/** The prefix that gives a line of standard error its priority in systemd's journal, or ''. */
export function journalPrefix(level: LogLevel): string {
  isJournal ??= writesToJournal()
  return isJournal ? `<${SYSLOG_PRIORITIES[level]}>` : ''
}

/** A process with another standard error may have inherited the variable (systemd.exec(5)). */
function writesToJournal(): boolean {
  const stream = process.env.JOURNAL_STREAM
  if (stream === undefined) return false
  const { dev, ino } = fstatSync(2, { bigint: true })
  return stream === `${dev}:${ino}`
}
