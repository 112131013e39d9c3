import { pipeline, Readable } from 'node:stream'
import { CsvError, parse } from 'csv-parse'
import { errorMessage } from '../../platform/errors.ts'
import { utf8Text } from '../../protocol/bytes.ts'
import { findJsonError } from '../../protocol/json-syntax.ts'
import { VALUE_BYTES_MAX } from '../../protocol/limits.ts'
import { EXPORTED_FIELDS, type Fields, quote, type Row, refuse } from './record.ts'

// JSON lines and CSV. Input is split as Latin-1, one character per byte, and decoded afterwards, so
// that invalid UTF-8 is reported with its line.

/** Fits the largest value with every character escaped. */
const LINE_BYTES_MAX = 7 * VALUE_BYTES_MAX
const LINE_END = /\r\n|\n|\r/
const DELIMITERS = [',', ';', '\t', '|']
/** A spreadsheet would run such a cell as a formula, unless an apostrophe precedes it. */
const FORMULA = /^(?!-?[\d.]+$)'*[=+\-@\t\r]/

const CSV_PROBLEMS: Readonly<Record<string, string>> = {
  CSV_QUOTE_NOT_CLOSED: 'a quote is not closed',
  CSV_MAX_RECORD_SIZE: `the row has more than ${LINE_BYTES_MAX} bytes, or a quote is not closed`
}

export interface Line {
  readonly number: number
  /** Throws InvalidRecord. */
  parse(): Row
}

export interface Format {
  readonly header: string
  write(fields: Fields): string
  /** `start` repeats the first chunk of `chunks`, which must be UTF-8 without a byte order mark. */
  read(chunks: AsyncIterable<Buffer>, start: string): AsyncIterable<Line>
}

export const FORMATS = {
  jsonl: { header: '', write: writeJsonLine, read: readJsonLines },
  csv: { header: `${EXPORTED_FIELDS.join()}\n`, write: writeCsvRow, read: readCsvRows }
} as const satisfies Record<string, Format>

export type FormatName = keyof typeof FORMATS

function decode(latin1: string): string {
  return (
    utf8Text(Buffer.from(latin1, 'latin1')) ?? refuse('the text is not UTF-8; save it as UTF-8')
  )
}

/** Keeps the digits of each number, which a double would round. */
function parseExactly(text: string): unknown {
  const { rawJSON } = JSON as JSON & { rawJSON(source: string): unknown }
  return JSON.parse(text, (_, value, context?: { readonly source: string }) =>
    typeof value === 'number' && context !== undefined ? rawJSON(context.source) : value
  )
}

function writeJsonLine(fields: Fields): string {
  const value = fields.value && { value: embedded(fields.value) }
  return `${JSON.stringify({ ...fields, ...value, counter: fields.counter && true })}\n`
}

/** A value is written as JSON if that reads back as the same bytes, and otherwise as a string. */
function embedded(text: string): unknown {
  if (text.startsWith('"') || findJsonError(text) !== undefined) return text
  try {
    const value = parseExactly(text)
    return JSON.stringify(value) === text ? value : text
  } catch {
    // The value is nested too deeply for the stack.
    return text
  }
}

async function* readJsonLines(chunks: AsyncIterable<Buffer>): AsyncIterable<Line> {
  let number = 0
  let rest = ''
  const linesOf = (texts: readonly string[]): Line[] =>
    texts.flatMap((text) => {
      number++
      return /^[ \t\r]*$/.test(text) ? [] : { number, parse: () => parseJsonLine(decode(text)) }
    })
  for await (const chunk of chunks) {
    // A final CR stays in `rest`, because the next chunk may begin with its LF.
    const texts = (rest + chunk.toString('latin1')).split(/\r\n|\n|\r(?!$)/)
    rest = texts.pop() ?? ''
    yield* linesOf(texts)
    if (rest.length <= LINE_BYTES_MAX) continue
    yield { number: number + 1, parse: () => refuse(`it has more than ${LINE_BYTES_MAX} bytes`) }
    return
  }
  yield* linesOf([rest])
}

function parseJsonLine(line: string): Row {
  const text = line.trim()
  if (!text.startsWith('{') || text === '{') {
    const filter = text.startsWith('[') ? "'.[]'" : '.'
    refuse(`each line must be one JSON object; "jq -c ${filter}" converts other JSON`)
  }
  try {
    return parseExactly(text) as Row
  } catch (error) {
    refuse(`invalid JSON: ${errorMessage(error).replace(/ \(line 1 .*/, '')}`)
  }
}

function writeCsvRow(fields: Fields): string {
  const cells = EXPORTED_FIELDS.map((name) => {
    const cell = (fields[name] ?? '').replace(FORMULA, "'$&")
    return /[",;\t\r\n]|^\s|\s$/.test(cell) ? `"${cell.replaceAll('"', '""')}"` : cell
  })
  return `${cells.join()}\n`
}

/** The first row names the columns. Excel may put a line such as `sep=;` before it. */
async function* readCsvRows(chunks: AsyncIterable<Buffer>, start: string): AsyncIterable<Line> {
  const [first = ''] = start.trimStart().split(LINE_END, 1)
  const unquoted = first.replace(/"[^"]*"/g, '')
  const count = (delimiter: string): number => unquoted.split(delimiter).length
  const lineNumbers = new WeakMap<string[], number>()
  let nextLine = 1
  const parser = parse({
    delimiter: DELIMITERS.reduce((best, other) => (count(other) > count(best) ? other : best)),
    recordDelimiter: ['\r\n', '\n', '\r'],
    encoding: 'latin1',
    relaxColumnCount: true,
    relaxQuotes: true,
    maxRecordSize: LINE_BYTES_MAX,
    onRecord: (cells: string[]) => {
      lineNumbers.set(cells, nextLine)
      nextLine += cells.join().split(LINE_END).length
      return cells
    }
  })
  // An error of the source also ends the loop below, so the callback has nothing to do.
  const rows: AsyncIterable<string[]> = pipeline(Readable.from(chunks), parser, () => {})
  let header: readonly string[] | undefined
  try {
    for await (const cells of rows) {
      const names = header
      if (cells.every((cell) => cell === '')) continue
      if (names === undefined) header = cells[0] === 'sep=' ? undefined : cells
      else yield { number: lineNumbers.get(cells) ?? 0, parse: () => parseCsvRow(names, cells) }
    }
  } catch (error) {
    if (!(error instanceof CsvError)) throw error
    yield { number: nextLine, parse: () => refuse(CSV_PROBLEMS[error.code] ?? error.message) }
  }
}

function parseCsvRow(header: readonly string[], cells: readonly string[]): Row {
  const row = new Map<string, string>()
  for (const [i, cell] of cells.entries()) {
    const name = decode(header[i] ?? '').trim()
    if (name === '' && cell === '') continue
    if (name === '') refuse(`column ${i + 1} has no name; quote values that contain the delimiter`)
    if (row.has(name)) refuse(`two columns have the name ${quote(name)}`)
    const text = decode(cell)
    row.set(name, text.startsWith("'") && FORMULA.test(text) ? text.slice(1) : text)
  }
  return Object.fromEntries(row)
}
