import { utf8Text } from '../../base/protocol/bytes.ts'
import { findJsonError } from '../../base/protocol/encoding/json-syntax.ts'
import type { ScanEntry } from '../../base/protocol/reads/scan.ts'
import { InvalidOptions } from '../../node/options.ts'
import { formatCount } from '../progress.ts'
import { csvLine, withoutFormulas } from './csv.ts'
import { parseExactly } from './json.ts'
import { KeyTally } from './key-tally.ts'
import { CONTROLS, type Row, textOf } from './record.ts'

// `export --key FIELD` writes a CSV column for each field of the values, which reverses
// `import --key FIELD`. The header must name all fields, so the export reads its snapshot twice:
// `discover` sees each entry, and then `write` does. Whatever an import would not restore is tallied.

/** Bounds the memory for the names, and the padding of each row. */
const HEADER_LENGTH_MAX = 65_536

/** Data that the file lacks. */
const OMISSIONS = {
  notObject: 'left out values that are not JSON objects with distinct fields',
  badName: 'left out values whose key or field names do not fit into a cell',
  otherKey: 'left out values whose field of the name in --key differs from their key',
  newField: 'left out values that gained a field during the export',
  attributes: 'left out expiry times and content encodings',
  unsafe: 'altered text that contains formulas or control characters'
}
/** Data that the file shows, but that an import restores in another form. */
const CHANGES = {
  type: 'an import will read numbers, booleans, null and nested values as strings',
  missing: 'an import will add the missing fields, as empty strings or as the key'
}
type Loss = keyof typeof OMISSIONS | keyof typeof CHANGES

const safeText = (text: string): string =>
  withoutFormulas(text.toWellFormed().replace(CONTROLS, '\ufffd'))

/** An import trims names, and looks for them on one line. */
const isName = (text: string): boolean => /^\S(.*\S)?$/.test(text) && safeText(text) === text

export class Columns {
  readonly #keyField: string
  readonly #prefix: string
  readonly #names = new Set<string>()
  #headerLength = 0
  /** Whether the key column includes the prefix. The first value decides. */
  #hasPrefix: boolean | undefined
  readonly #losses = new Map<Loss, KeyTally>()

  constructor(keyField: string, prefix: string) {
    if (!isName(keyField)) throw new InvalidOptions('--key: the name does not fit into a cell')
    this.#keyField = keyField
    this.#prefix = prefix
  }

  get header(): string {
    return csvLine(this.#names.size > 0 ? [...this.#names] : [this.#keyField])
  }

  discover(entry: ScanEntry): void {
    const found = this.#rowOf(entry)
    if (typeof found === 'string') return
    for (const name of found.cells.keys().filter((each) => !this.#names.has(each))) {
      this.#names.add(name)
      this.#headerLength += name.length + 1
    }
    if (this.#headerLength <= HEADER_LENGTH_MAX) return
    throw new InvalidOptions(
      `the names of the fields have over ${HEADER_LENGTH_MAX} characters in all; choose a longer ` +
        '--prefix, or export without --key'
    )
  }

  /** Returns no line for an entry that is left out. */
  write(entry: ScanEntry): readonly string[] {
    const lose = (loss: Loss): [] => {
      this.#losses.getOrInsertComputed(loss, () => new KeyTally()).add(entry.key)
      return []
    }
    const found = this.#rowOf(entry)
    if (typeof found === 'string') return lose(found)
    const { cells, values } = found
    if (!this.#names.isSupersetOf(cells)) return lose('newField')
    const texts = [...this.#names].map((name) => cells.get(name) ?? '')
    const safe = texts.map(safeText)
    if (entry.expiresAt !== undefined || entry.attributes?.contentEncoding) lose('attributes')
    if (safe.some((text, i) => text !== texts[i])) lose('unsafe')
    if (values.some((value) => typeof value !== 'string')) lose('type')
    if (values.length < texts.length) lose('missing')
    return [csvLine(safe)]
  }

  /** Call after the last `write`. */
  report(onOmitted: (message: string) => void, onChanged: (message: string) => void): void {
    for (const [loss, { count, examples }] of this.#losses) {
      const what = { ...OMISSIONS, ...CHANGES }[loss]
      const tell = loss in OMISSIONS ? onOmitted : onChanged
      tell(`${what} (${formatCount(count, 'key')}: ${examples}); an export without --key is exact`)
    }
  }

  #rowOf(entry: ScanEntry): { cells: Map<string, string>; values: unknown[] } | Loss {
    const text = entry.attributes?.pageSet === undefined ? (utf8Text(entry.value) ?? '') : ''
    if (!/^\s*\{/.test(text) || findJsonError(text) !== undefined) return 'notObject'
    const object = parseExactly(text) as Row
    const cells = new Map(Object.entries(object).map(([name, value]) => [name, textOf(value)]))
    const key = utf8Text(entry.key) ?? ''
    const given = cells.get(this.#keyField)
    this.#hasPrefix ??= given === key
    const id = this.#hasPrefix ? key : key.slice(this.#prefix.length)
    if (id.trim() === '' || safeText(id) !== id || !cells.keys().every(isName)) return 'badName'
    if (given !== undefined && given !== id) return 'otherKey'
    const all = given === undefined ? new Map([[this.#keyField, id], ...cells]) : cells
    return { cells: all, values: Object.values(object) }
  }
}
