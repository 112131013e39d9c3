import type { LogLevel } from '../base/platform/logger.ts'
import { escapeControls } from './table.ts'

interface LogEntry {
  readonly level: LogLevel
  /** Milliseconds since the Unix epoch. */
  readonly time: number
  readonly event: string
  readonly fields: Readonly<Record<string, unknown>>
}

/** ANSI colour codes: 31 is red, 33 is yellow, 32 is green and 2 is faint. */
const COLORS: Readonly<Record<LogLevel, number>> = {
  fatal: 31,
  error: 31,
  warn: 33,
  info: 32,
  debug: 2,
  trace: 2
}
const LEVEL_COLUMNS = 5
/** Durations above this value are shown in seconds instead of milliseconds. */
const SHORT_MS_MAX = 10_000
/** These fields hold sentences, so they are printed without their names. */
const UNLABELLED_FIELDS: ReadonlySet<string> = new Set(['reason', 'advice'])

/**
 * Formats an entry for a terminal: `21:30:05 INFO  listening: p2p /ip4/…, http http://…`. Control
 * characters are escaped and stack frames are indented, so no field can forge a log line.
 */
export function formatLogEntry(
  { level, time, event, fields }: LogEntry,
  hasColors: boolean
): string {
  const { stack, ...rest } = fields
  const name = level.toUpperCase().padEnd(LEVEL_COLUMNS)
  const levelLabel = hasColors ? `\u001b[${COLORS[level]}m${name}\u001b[0m` : name
  const parts = Object.entries(rest).flatMap(([field, value]) => formatField(field, value))
  const details = parts.length === 0 ? '' : `: ${parts.join(', ')}`
  const frames = typeof stack === 'string' ? stack.split('\n').slice(1) : []
  const lines = [`${formatTime(time)} ${levelLabel} ${escapeControls(event)}${details}`]
  for (const frame of frames) lines.push(`    ${escapeControls(frame.trim())}`)
  return `${lines.join('\n')}\n`
}

function formatTime(time: number): string {
  const date = new Date(time)
  const parts = [date.getHours(), date.getMinutes(), date.getSeconds()]
  return parts.map((part) => String(part).padStart(2, '0')).join(':')
}

function formatField(field: string, value: unknown): string[] {
  if (value === undefined) return []
  if (UNLABELLED_FIELDS.has(field) && typeof value === 'string') return [escapeControls(value)]
  const name = escapeControls(field.replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`))
  if (typeof value === 'number') {
    const label = name.replace(/ (ms|bytes)$/, '')
    if (name.endsWith(' ms')) return [`${label} ${formatMs(value)}`]
    if (name.endsWith(' bytes')) return [`${label} ${value} bytes`]
  }
  return [`${name} ${formatValue(value)}`]
}

const formatMs = (ms: number): string =>
  ms > SHORT_MS_MAX ? `${Math.round(ms / 1_000)} s` : `${ms} ms`

function formatValue(value: unknown): string {
  if (Array.isArray(value)) return value.length === 0 ? 'none' : value.map(formatValue).join(' ')
  if (typeof value === 'bigint') return String(value)
  if (typeof value !== 'string') return escapeControls(JSON.stringify(value) ?? String(value))
  // Quote text that could be mistaken for several fields.
  return /^[^\s,"]+$/.test(value) ? escapeControls(value) : escapeControls(JSON.stringify(value))
}
