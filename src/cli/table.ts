import process from 'node:process'
import { utf8Text } from '../base/protocol/bytes.ts'
import { jsonBytes } from '../interfaces/http/json-bytes.ts'
import { displayCbor } from '../layers/cbor/display.ts'
import { displayTuple } from '../layers/tables/tuple-display.ts'

type Cell<R> = (row: R) => string | number

/** The cell of each column, by its header. */
export type Columns<R> = Readonly<Record<string, Cell<R>>>

const GAP = '  '

const ASCII = /^[\x20-\x7e]*$/
/** Characters that take two terminal columns: East Asian scripts, full-width forms and emoji. */
const WIDE = /[\p{sc=Han}\p{sc=Hangul}\p{sc=Hira}\p{sc=Kana}\p{EPres}\u3000-\u303f\uff01-\uff5e]/gu
const COMBINING_MARK = /\p{Mark}/gu

/** Longer keys and values are truncated in tables, but not in `--json` output. */
const CELL_LENGTH_MAX = 60

/**
 * Formats columns without borders or colours, so that `awk` can split them. Numbers are aligned to
 * the right, and empty cells are shown as a dash.
 */
export function formatTable<R>(rows: readonly R[], columns: Columns<R>): string {
  const cells = rows.map((row) => Object.values(columns).map((cell) => cell(row)))
  return formatCells(Object.keys(columns), cells)
}

/** Like `formatTable`, for headers that may repeat or be numbers. */
export function formatCells(
  headers: readonly string[],
  cells: readonly (string | number)[][]
): string {
  const lines = [headers, ...cells.flatMap(rowLines)]
  const isNumber = headers.map((_, i) => typeof cells[0]?.[i] === 'number')
  const widths = headers.map((_, i) =>
    lines.reduce((widest, line) => Math.max(widest, widthOf(line[i] ?? '')), 0)
  )
  const pad = (text: string, i: number): string => {
    const padding = ' '.repeat((widths[i] ?? 0) - widthOf(text))
    return isNumber[i] ? padding + text : text + padding
  }
  return lines.map((line) => line.map(pad).join(GAP).trimEnd()).join('\n')
}

function rowLines(row: readonly (string | number)[]): string[][] {
  const cells = row.map((cell) => (cell === '' ? '-' : String(cell)).split('\n'))
  const height = Math.max(...cells.map(({ length }) => length))
  return Array.from({ length: height }, (_, i) => cells.map((cell) => cell[i] ?? ''))
}

function widthOf(text: string): number {
  if (ASCII.test(text)) return text.length
  const wide = text.match(WIDE)?.length ?? 0
  const marks = text.match(COMBINING_MARK)?.length ?? 0
  return [...text].length + wide - marks
}

/** Formats text as one word, quoted if necessary. Binary data, except CBOR, shows its length. */
export function formatCell(bytes: Uint8Array): string {
  const text = jsonBytes(bytes)
  if (typeof text !== 'string') return truncate(formatBytes(bytes))
  const word = /^[^\s"'#\p{Cc}\p{Cf}][^\s"'\p{Cc}\p{Cf}]*$/u.test(text) ? text : quote(text)
  return truncate(word)
}

function truncate(word: string): string {
  return word.length <= CELL_LENGTH_MAX ? word : `${word.slice(0, CELL_LENGTH_MAX)}…`
}

/** Like `formatCell`, but never truncates, and does not quote text just for its spaces. */
export function formatBytes(bytes: Uint8Array): string {
  const text = jsonBytes(bytes)
  if (typeof text !== 'string') return formatCbor(bytes) ?? `(${bytes.length} bytes)`
  return /^[^"\p{Cc}\p{Cf}\u2028\u2029]*$/u.test(text) ? text : quote(text)
}

/**
 * Shows a tuple as its parts. One that is valid UTF-8 stays quoted for scripts, which can parse it.
 */
export function formatKey(key: Uint8Array, isTerminal = process.stdout.isTTY === true): string {
  const tuple = displayTuple(key)
  if (tuple === undefined || (!isTerminal && utf8Text(key) !== undefined)) return formatBytes(key)
  return escapeControls(tuple)
}

export const base64url = (key: Uint8Array): string => Buffer.from(key).toString('base64url')

/** Returns undefined unless the cbor codec has written the bytes. */
export function formatCbor(bytes: Uint8Array): string | undefined {
  const text = displayCbor(bytes, 'line')
  return text && escapeControls(text)
}

/** Quotes text as JSON, and escapes the control characters that `JSON.stringify` leaves. */
const quote = (text: string): string => escapeControls(JSON.stringify(text))

/** Escapes line breaks and all characters that a terminal would interpret. */
export function escapeControls(text: string): string {
  return text.replace(
    /[\p{Cc}\p{Cf}\u2028\u2029]/gu,
    (character) => `\\u{${character.codePointAt(0)?.toString(16)}}`
  )
}
