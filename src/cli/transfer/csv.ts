import { pipeline, Readable } from 'node:stream'
import { CsvError, parse } from 'csv-parse'
import { InvalidOptions } from '../../node/options.ts'
import {
  type Format,
  type Input,
  invalidLine,
  LINE_END,
  LINE_LENGTH_MAX,
  type Line
} from './format.ts'
import { EXPORTED_FIELDS, type Fields, isKeyField, quote, type Row, refuse } from './record.ts'

export const CSV: Format = {
  header: `${EXPORTED_FIELDS.join()}\n`,
  write: writeRow,
  read: readRows
}

const HEADER_LINE_MAX = 20
const OPEN_QUOTE = 'a quote is not closed'
const SHORT_ROW = 'the row has fewer cells than the header; the file may have been cut off'
const DELIMITERS = [',', ';', '\t', '|']
/**
 * Matches a cell that a spreadsheet would run as a formula, even after leading apostrophes. An
 * export escapes such a cell with one more apostrophe.
 */
const FORMULA = /^'*[=+\-@\t\r]/
const NEGATIVE_NUMBER = /^-[\d.]+$/
/**
 * Matches a formula within a cell. A spreadsheet that expects another delimiter ignores the quotes,
 * and begins a cell after that delimiter or a line break. Some also trim cells, or accept the
 * full-width signs.
 */
const INNER_FORMULA = /(?:^ |[;|\t\r\n])[ "]*[=+\-@＝＋－＠]|^[＝＋－＠]/
/** The same for the space as a delimiter. A word such as `-` or `+49` is no formula. */
const FORMULA_WORD = / (?![=+\-@][\d.,]* )"*[=+\-@＝＋－＠]/

/** The signs at which one of those formulas may begin. */
const INNER_SIGNS = /(?<=[ ";|\t\r\n])[=+\-@]|(?<=^|[ ";|\t\r\n])[＝＋－＠]/g

const hasFormula = (text = ''): boolean => INNER_FORMULA.test(text) || FORMULA_WORD.test(text)

/** Disarms the formulas within `text`, for a cell that has no base64 column to fall back on. */
export const withoutFormulas = (text: string): string =>
  hasFormula(text) ? text.replace(INNER_SIGNS, "'$&") : text

const CSV_PROBLEMS: Readonly<Record<string, string>> = {
  CSV_QUOTE_NOT_CLOSED: OPEN_QUOTE,
  CSV_MAX_RECORD_SIZE: `the row has over ${LINE_LENGTH_MAX} characters, or a quote is not closed`
}

interface Header {
  readonly line: number
  readonly delimiters: string[]
}

function writeRow(fields: Fields): string {
  if (hasFormula(fields.contentEncoding)) {
    throw new InvalidOptions(
      `the content encoding of the key ${quote(fields.key ?? fields.keyBase64 ?? '')} would be a ` +
        'formula in a spreadsheet; export it with --format jsonl'
    )
  }
  const safe = {
    ...fields,
    ...encodedIfFormula(fields, 'key'),
    ...encodedIfFormula(fields, 'value')
  }
  return csvLine(EXPORTED_FIELDS.map((name) => safe[name] ?? ''))
}

export function csvLine(texts: readonly string[]): string {
  const cells = texts.map((text, i) => {
    // Not so the first cell: with another delimiter, the rest of the row would continue its number.
    const cell = i > 0 && NEGATIVE_NUMBER.test(text) ? text : text.replace(FORMULA, "'$&")
    return /[",;|\t\r\n]|^\s|\s$/.test(cell) ? `"${cell.replaceAll('"', '""')}"` : cell
  })
  return `${cells.join()}\n`
}

const unescaped = (cell: string): string =>
  cell.startsWith("'") && FORMULA.test(cell) ? cell.slice(1) : cell

/** An apostrophe within the text would not do: an import could not tell it from the user's own. */
function encodedIfFormula(fields: Fields, name: 'key' | 'value'): Fields {
  const text = fields[name] ?? ''
  if (!hasFormula(text)) return {}
  return { [name]: undefined, [`${name}Base64`]: Buffer.from(text).toString('base64') }
}

/**
 * Finds the header: the line that names the key column. Comments and lines with fewer cells, such
 * as Excel's `sep=;`, may precede it.
 */
function findHeader({ start, keyField }: Input): Header | undefined {
  const lines = start.split(LINE_END, HEADER_LINE_MAX)
  for (const [i, line] of lines.entries()) {
    const count = (sign: string): number => line.replace(/"[^"]*"/g, '').split(sign).length
    const delimiter = DELIMITERS.reduce((best, other) =>
      count(other) > count(best) ? other : best
    )
    const cellsOf = (text: string) => text.replaceAll('"', '').split(delimiter).filter(Boolean)
    const names = cellsOf(line)
    if (!names.some((name) => isKeyField(unescaped(name), keyField))) continue
    const isTitle = (text: string) => text.startsWith('#') || cellsOf(text).length < names.length
    if (!lines.slice(0, i).every(isTitle)) break
    // If the header has a space after each delimiter, such spaces are not part of the values.
    const isSpaced = count(`${delimiter} `) === count(delimiter)
    return { line: i + 1, delimiters: isSpaced ? [`${delimiter} `, delimiter] : [delimiter] }
  }
  return undefined
}

async function* readRows(input: Input): AsyncIterable<Line> {
  const { start, keyField } = input
  const header = findHeader(input)
  if (header !== undefined) yield* readBelow(header, input)
  else if (start.trim() !== '') {
    const first = quote(start.trimStart().split(LINE_END, 1).join())
    const advice = 'begin the file with "key,value", or name the key column with --key FIELD'
    yield invalidLine(1, `the header ${first} has no column ${quote(keyField ?? 'key')}; ${advice}`)
  }
}

async function* readBelow(header: Header, { chunks, keyField }: Input): AsyncIterable<Line> {
  let names: readonly string[] = []
  let nextLine = 1
  const toLine = ({ record: cells, raw }: { record: string[]; raw: string }): Line | null => {
    const number = nextLine
    nextLine += cells.join().split(LINE_END).length
    if (number === header.line) names = cells.map(unescaped)
    if (number <= header.line || isEmptyRow(cells)) return null
    if (cells.some((cell) => hasOpenQuote(cell, raw))) return invalidLine(number, OPEN_QUOTE)
    // Without --key, a row may omit optional fields, unless the file ends within it.
    const isShort = names.slice(cells.length).some((name) => name.trim() !== '')
    if (isShort && (keyField !== undefined || !/[\r\n]$/.test(raw))) {
      return invalidLine(number, SHORT_ROW)
    }
    return { number, parse: () => parseRow(names, cells) }
  }
  const parser = parse({
    delimiter: header.delimiters,
    recordDelimiter: ['\r\n', '\n', '\r'],
    relaxColumnCount: true,
    relaxQuotes: true,
    maxRecordSize: LINE_LENGTH_MAX,
    raw: true,
    // The types of csv-parse do not reflect the option `raw`.
    onRecord: toLine as never
  })
  try {
    // The callback is empty because errors of `chunks` are also thrown by the iteration.
    yield* pipeline(Readable.from(chunks), parser, () => {})
  } catch (error) {
    if (!(error instanceof CsvError)) throw error
    yield invalidLine(nextLine, CSV_PROBLEMS[error.code] ?? error.message)
  }
}

const isEmptyRow = (cells: readonly string[]): boolean =>
  cells.length === 1 ? cells[0]?.trim() === '' : cells.every((cell) => cell === '')

/**
 * Detects an unclosed quote. With `relaxQuotes`, the parser puts all rows up to the next quote into
 * one cell.
 */
const hasOpenQuote = (cell: string, raw: string): boolean =>
  LINE_END.test(cell) && !raw.includes(`"${cell.replaceAll('"', '""')}"`)

function parseRow(header: readonly string[], cells: readonly string[]): Row {
  const row = new Map<string, string>()
  for (const [i, cell] of cells.entries()) {
    const name = (header[i] ?? '').trim()
    if (name === '' && cell === '') continue
    if (name === '') refuse(`column ${i + 1} has no name; quote values that contain the delimiter`)
    if (row.has(name)) refuse(`two columns have the name ${quote(name)}`)
    row.set(name, unescaped(cell))
  }
  return Object.fromEntries(row)
}
