import { jsonBytes } from '../http/json-bytes.ts'

export interface Column<R> {
  readonly header: string
  readonly cell: (row: R) => string | number
}

const GAP = '  '

/**
 * Columns side by side without lines or colours, as `awk` and eyes like them: a row is one line
 * unless a cell has several; numbers stand to the right; what is empty is a dash.
 */
export function formatTable<R>(columns: readonly Column<R>[], rows: readonly R[]): string {
  const headers = columns.map(({ header }) => header)
  const cells = rows.map((row) => columns.map(({ cell }) => cell(row)))
  const lines = [headers, ...cells.flatMap(rowLines)]
  const isNumber = columns.map((_, i) => typeof cells[0]?.[i] === 'number')
  const widths = columns.map((_, i) =>
    lines.reduce((widest, line) => Math.max(widest, widthOf(line[i] ?? '')), 0)
  )
  const pad = (text: string, i: number): string => {
    const padding = ' '.repeat((widths[i] ?? 0) - widthOf(text))
    return isNumber[i] ? padding + text : text + padding
  }
  return lines.map((line) => line.map(pad).join(GAP).trimEnd()).join('\n')
}

/** As many lines as the tallest cell of `row` has. */
function rowLines(row: readonly (string | number)[]): string[][] {
  const cells = row.map((cell) => (cell === '' ? '-' : String(cell)).split('\n'))
  const height = Math.max(...cells.map(({ length }) => length))
  return Array.from({ length: height }, (_, i) => cells.map((cell) => cell[i] ?? ''))
}

const ASCII = /^[\x20-\x7e]*$/
/** What terminals show over two columns: East Asian scripts, full-width forms, pictures. */
const WIDE = /[\p{sc=Han}\p{sc=Hangul}\p{sc=Hira}\p{sc=Kana}\p{EPres}\u3000-\u303f\uff01-\uff5e]/gu
const COMBINING_MARK = /\p{Mark}/gu

/** Columns of a terminal that `text` takes. */
function widthOf(text: string): number {
  if (ASCII.test(text)) return text.length
  const wide = text.match(WIDE)?.length ?? 0
  const marks = text.match(COMBINING_MARK)?.length ?? 0
  return [...text].length + wide - marks
}

/** Of keys and values in a table; what is longer is cut there, and whole with --json. */
const CELL_LENGTH_MAX = 60

/** A word as `txn` reads it: plain where that is clear, else in quotes; bytes by their number. */
export function formatCell(bytes: Uint8Array): string {
  const text = jsonBytes(bytes)
  if (typeof text !== 'string') return `(${bytes.length} bytes)`
  const word = /^[^\s"'#\p{Cc}\p{Cf}][^\s"'\p{Cc}\p{Cf}]*$/u.test(text) ? text : quote(text)
  return word.length <= CELL_LENGTH_MAX ? word : `${word.slice(0, CELL_LENGTH_MAX)}…`
}

/** All of it in one line that no terminal obeys: as it is where it can be, else in quotes. */
export function formatBytes(bytes: Uint8Array): string {
  const text = jsonBytes(bytes)
  if (typeof text !== 'string') return `(${bytes.length} bytes)`
  return /^[^"\p{Cc}\p{Cf}\u2028\u2029]*$/u.test(text) ? text : quote(text)
}

/** JSON leaves characters as they are that a terminal obeys. */
const quote = (text: string): string => escapeControls(JSON.stringify(text))

/** `text` in one line, with escapes in place of all that a terminal obeys. */
export function escapeControls(text: string): string {
  return text.replace(
    /[\p{Cc}\p{Cf}\u2028\u2029]/gu,
    (character) => `\\u{${character.codePointAt(0)?.toString(16)}}`
  )
}
