import { jsonBytes } from '../http/json-bytes.ts'

export interface Column<R> {
  readonly head: string
  readonly of: (row: R) => string | number
}

const GAP = '  '

/**
 * Columns side by side without lines or colours, as `awk` and eyes like them: a row is one line
 * unless a cell has several; numbers stand to the right; what is empty is a dash.
 */
export function table<R>(columns: readonly Column<R>[], rows: readonly R[]): string {
  const heads = columns.map(({ head }) => head)
  const cells = rows.map((row) => columns.map(({ of }) => of(row)))
  const lines = [heads, ...cells.flatMap(linesOf)]
  const isNumber = columns.map((_, i) => typeof cells[0]?.[i] === 'number')
  const widths = columns.map((_, i) =>
    lines.reduce((widest, line) => Math.max(widest, widthOf(line[i] ?? '')), 0)
  )
  const padded = (text: string, i: number): string => {
    const room = ' '.repeat((widths[i] ?? 0) - widthOf(text))
    return isNumber[i] ? room + text : text + room
  }
  return lines.map((line) => line.map(padded).join(GAP).trimEnd()).join('\n')
}

/** As many lines as the tallest cell of `row` has. */
function linesOf(row: readonly (string | number)[]): string[][] {
  const cells = row.map((cell) => (cell === '' ? '-' : String(cell)).split('\n'))
  const height = Math.max(...cells.map(({ length }) => length))
  return Array.from({ length: height }, (_, i) => cells.map((cell) => cell[i] ?? ''))
}

const ASCII = /^[\x20-\x7e]*$/
/** What terminals show over two columns: East Asian scripts, full-width forms, pictures. */
const WIDE = /[\p{sc=Han}\p{sc=Hangul}\p{sc=Hira}\p{sc=Kana}\p{EPres}\u3000-\u303f\uff01-\uff5e]/gu
const MARK = /\p{Mark}/gu

/** Columns of a terminal that `text` takes. */
function widthOf(text: string): number {
  if (ASCII.test(text)) return text.length
  const wide = text.match(WIDE)?.length ?? 0
  const marks = text.match(MARK)?.length ?? 0
  return [...text].length + wide - marks
}

/** Of keys and values in a table; what is longer is cut there, and whole with --json. */
const SHOWN_MAX = 60

/** A word as `txn` reads it: plain where that is clear, else in quotes; bytes by their number. */
export function shown(bytes: Uint8Array): string {
  const text = jsonBytes(bytes)
  if (typeof text !== 'string') return `(${bytes.length} bytes)`
  const whole = /^[^\s"'#\p{Cc}\p{Cf}][^\s"'\p{Cc}\p{Cf}]*$/u.test(text) ? text : quoted(text)
  return whole.length <= SHOWN_MAX ? whole : `${whole.slice(0, SHOWN_MAX)}…`
}

/** All of it in one line that no terminal obeys: as it is where it can be, else in quotes. */
export function shownWhole(bytes: Uint8Array): string {
  const text = jsonBytes(bytes)
  if (typeof text !== 'string') return `(${bytes.length} bytes)`
  return /^[^"\p{Cc}\p{Cf}\u2028\u2029]*$/u.test(text) ? text : quoted(text)
}

/** JSON leaves characters as they are that a terminal obeys. */
const quoted = (text: string): string => escaped(JSON.stringify(text))

/** `text` in one line, with escapes in place of all that a terminal obeys. */
export function escaped(text: string): string {
  return text.replace(
    /[\p{Cc}\p{Cf}\u2028\u2029]/gu,
    (character) => `\\u{${character.codePointAt(0)?.toString(16)}}`
  )
}
