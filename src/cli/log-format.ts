import type { LogLevel } from '../platform/logger.ts'
import { escaped } from './table.ts'

export interface LogEntry {
  readonly level: LogLevel
  /** Unix, ms. */
  readonly time: number
  readonly event: string
  readonly fields: Readonly<Record<string, unknown>>
}

/** SGR parameters: red, yellow, green, faint. */
const COLORS: Readonly<Record<LogLevel, number>> = {
  fatal: 31,
  error: 31,
  warn: 33,
  info: 32,
  debug: 2,
  trace: 2
}
const LEVEL_COLUMNS = 5
/** Above it a duration is shown in seconds. */
const SHORT_MS_MAX = 10_000
/** Fields that are sentences: their names would add nothing. */
const SENTENCES: ReadonlySet<string> = new Set(['reason', 'advice'])

/**
 * A line of the log for people: `21:30:05 INFO  listening: p2p /ip4/…, http http://…`. Only the
 * lines of a stack follow it, and they are indented: no text in `fields` can look like a line.
 */
export function logText({ level, time, event, fields }: LogEntry, hasColors: boolean): string {
  const { stack, ...rest } = fields
  const name = level.toUpperCase().padEnd(LEVEL_COLUMNS)
  const shownLevel = hasColors ? `\u001b[${COLORS[level]}m${name}\u001b[0m` : name
  const words = Object.entries(rest).flatMap(([field, value]) => wordsOf(field, value))
  const details = words.length === 0 ? '' : `: ${words.join(', ')}`
  const frames = typeof stack === 'string' ? stack.split('\n').slice(1) : []
  const lines = [`${clockOf(time)} ${shownLevel} ${escaped(event)}${details}`]
  return `${[...lines, ...frames.map((frame) => `    ${escaped(frame.trim())}`)].join('\n')}\n`
}

function clockOf(time: number): string {
  const date = new Date(time)
  const parts = [date.getHours(), date.getMinutes(), date.getSeconds()]
  return parts.map((part) => String(part).padStart(2, '0')).join(':')
}

function wordsOf(field: string, value: unknown): string[] {
  if (value === undefined) return []
  if (SENTENCES.has(field) && typeof value === 'string') return [escaped(value)]
  const name = escaped(field.replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`))
  if (typeof value === 'number') {
    const bare = name.replace(/ (ms|bytes)$/, '')
    if (name.endsWith(' ms')) return [`${bare} ${durationOf(value)}`]
    if (name.endsWith(' bytes')) return [`${bare} ${value} bytes`]
  }
  return [`${name} ${shownValue(value)}`]
}

const durationOf = (ms: number): string =>
  ms > SHORT_MS_MAX ? `${Math.round(ms / 1_000)} s` : `${ms} ms`

function shownValue(value: unknown): string {
  if (Array.isArray(value)) return value.length === 0 ? 'none' : value.map(shownValue).join(' ')
  if (typeof value === 'bigint') return String(value)
  if (typeof value !== 'string') return escaped(JSON.stringify(value) ?? String(value))
  // In quotes where it could be taken for another field.
  return /^[^\s,"]+$/.test(value) ? escaped(value) : escaped(JSON.stringify(value))
}
