import process from 'node:process'
import { formatRoundedDuration, formatRoundedSize } from '../base/platform/units.ts'
import { sinkFor } from './log-sink.ts'
import { escapeControls } from './table.ts'

const TERMINAL_INTERVAL_MS = 100
const PLAIN_INTERVAL_MS = 5_000
/** The remaining time is shown only after this delay, because earlier estimates are unreliable. */
const ESTIMATE_AFTER_MS = 2_000
const BAR_COLUMNS = 20
const DEFAULT_COLUMNS = 80
const CLEAR_LINE = '\r\x1b[K'

/** The running task updates these fields, and `withProgress` prints them periodically. */
export interface Progress {
  keys: number
  bytes: number
  /** The finished share of the work, from 0 to 1; undefined if the total is unknown. */
  fraction: number | undefined
}

/**
 * Runs `work` and shows its progress on standard error: as a bar on a terminal, which is erased at
 * the end, and otherwise as a line at the start and then every five seconds.
 */
export async function withProgress<T>(
  { label, isQuiet }: { readonly label: string; readonly isQuiet: boolean },
  work: (progress: Progress) => Promise<T>
): Promise<T> {
  const progress: Progress = { keys: 0, bytes: 0, fraction: undefined }
  if (isQuiet) return await work(progress)
  const isTerminal = process.stderr.isTTY === true && process.env.TERM !== 'dumb'
  const startedAt = performance.now()
  const show = (): void => {
    const columns = isTerminal ? process.stderr.columns || DEFAULT_COLUMNS : undefined
    const line = formatProgress(label, progress, performance.now() - startedAt, columns)
    sinkFor(2).write(isTerminal ? CLEAR_LINE + line : `${line}\n`)
  }
  const timer = setInterval(show, isTerminal ? TERMINAL_INTERVAL_MS : PLAIN_INTERVAL_MS)
  try {
    show()
    return await work(progress)
  } finally {
    clearInterval(timer)
    if (isTerminal) sinkFor(2).write(CLEAR_LINE)
  }
}

/**
 * Given the terminal's width in `columns`, adds a bar and truncates the line so that it does not
 * wrap.
 */
export function formatProgress(
  label: string,
  { keys, bytes, fraction }: Progress,
  elapsedMs: number,
  columns?: number
): string {
  const share = Math.min(1, fraction ?? 0)
  const facts = [
    ...(share > 0 ? [`${Math.floor(share * 100)}%`] : []),
    ...(keys > 0 ? [formatCount(keys, 'key')] : []),
    ...(bytes > 0 ? [formatRoundedSize(bytes)] : [])
  ]
  if (share > 0 && share < 1 && elapsedMs >= ESTIMATE_AFTER_MS) {
    facts.push(`${formatRoundedDuration((elapsedMs / share) * (1 - share))} left`)
  }
  const name = escapeControls(label)
  if (columns === undefined) return facts.length === 0 ? name : `${name}: ${facts.join(', ')}`
  // Without a total, a marker moves along the bar to show that the work continues.
  const step = Math.floor(elapsedMs / TERMINAL_INTERVAL_MS) % BAR_COLUMNS
  const filled =
    fraction === undefined ? `${'-'.repeat(step)}#` : '#'.repeat(Math.floor(share * BAR_COLUMNS))
  return `${name} [${filled.padEnd(BAR_COLUMNS, '-')}] ${facts.join(', ')}`.slice(0, columns - 1)
}

/** Returns text such as `1 key` or `12,000 keys`. */
export function formatCount(count: number, noun: string, plural = 's'): string {
  return `${String(count).replace(/\B(?=(\d{3})+$)/g, ',')} ${noun}${count === 1 ? '' : plural}`
}

export const isoTime = (time: number): string => new Date(time).toISOString()
