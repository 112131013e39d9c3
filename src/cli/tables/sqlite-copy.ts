import process from 'node:process'
import type { DatabaseSync, SQLInputValue, StatementSync } from 'node:sqlite'
import { errorMessage, isError } from '../../base/platform/errors.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { rowJson } from '../../interfaces/http/row-json.ts'
import { cellsOf, type Row } from '../../layers/tables/row.ts'

/** A table of the cluster. Its rows are read only if the query needs them. */
export interface SourceTable {
  readonly name: string
  readonly columns: readonly string[]
  rows(): AsyncIterable<Row>
}

export const COPY_NOTICE =
  'SQL runs on a local copy, which is read-only and a moment behind the cluster'

/** White space, comments and empty statements. */
const FILLER = /^(?:[\s;]|--[^\n]*|\/\*.*?\*\/)*/s
const QUERY = /^(select|with|values|explain)\b/i
const SQLITE_READONLY = 8

/** Removes leading comments. Throws invalid_argument unless the statement is a query. */
export function checkQuery(text: string): string {
  const query = text.replace(FILLER, '')
  if (query === '') throw invalid('the query is empty; pass a SELECT statement')
  if (QUERY.test(query)) return query
  const word = JSON.stringify(/^\S{1,20}/.exec(query)?.[0])
  throw invalid(`the query must begin with SELECT or WITH, not ${word}; ${COPY_NOTICE}`)
}

/** A temporary SQLite database for one query. It moves to a file when it outgrows its cache. */
export class SqliteCopy implements Disposable {
  readonly #query: string
  readonly #database: DatabaseSync
  readonly #copied = new Set<SourceTable>()
  rowCount = 0

  /** `query` must come from `checkQuery`. */
  constructor(query: string) {
    this.#query = query
    // Only this command needs the module, so the others do not load it.
    this.#database = new (process.getBuiltinModule('node:sqlite').DatabaseSync)('')
  }

  /** Copies each table that SQLite reports as missing, until the query compiles. */
  async prepare(tables: readonly SourceTable[]): Promise<StatementSync> {
    for (;;) {
      const result = this.#compile()
      if (typeof result !== 'string') return result
      const table =
        tables.find(({ name }) => name === result) ??
        tables.find(({ name }) => foldCase(name) === foldCase(result))
      if (table === undefined || this.#copied.has(table)) {
        const names = tables.map(({ name }) => name).join(', ') || 'none'
        throw invalid(`there is no table ${result}; the tables with this prefix are: ${names}`)
      }
      this.#copied.add(table)
      await this.#copy(table)
    }
  }

  [Symbol.dispose](): void {
    this.#database.close()
  }

  /** Returns the statement, or the name of a missing table. */
  #compile(): StatementSync | string {
    try {
      const statement = this.#database.prepare(this.#query)
      if (this.#query.slice(statement.sourceSQL.length).replace(FILLER, '') !== '') {
        throw invalid('the query has several statements; pass one at a time')
      }
      this.#database.exec('PRAGMA query_only = ON')
      statement.setReadBigInts(true)
      statement.setReturnArrays(true)
      return statement
    } catch (error) {
      const missing = missingTableOf(error)
      if (missing !== undefined) return missing
      throw error
    }
  }

  /** Copies a table into SQLite. Adds any column that a row has but `source.columns` lacks. */
  async #copy(source: SourceTable): Promise<void> {
    const table = quote(source.name)
    const columns: string[] = []
    const known = new Set<string>()
    const sqlNames = new Set<string>()
    const declare = (column: string): string => {
      columns.push(column)
      known.add(column)
      return quote(distinctName(column, sqlNames))
    }
    const prepareInsert = (): StatementSync =>
      this.#database.prepare(`INSERT INTO ${table} VALUES (${columns.map(() => '?')})`)
    this.#database.exec(`BEGIN; CREATE TABLE ${table} (${source.columns.map(declare)})`)
    let insert = prepareInsert()
    for await (const row of source.rows()) {
      for (const column of Object.keys(row).filter((name) => !known.has(name))) {
        this.#database.exec(`ALTER TABLE ${table} ADD COLUMN ${declare(column)}`)
        insert = prepareInsert()
      }
      insert.run(...cellsOf(row, columns).map(toSqlValue))
      this.rowCount++
    }
    this.#database.exec('COMMIT')
  }
}

/**
 * Returns `name`, with a numeric suffix if `taken` already contains it (ignoring case, like
 * SQLite). Adds the result to `taken`.
 */
export function distinctName(name: string, taken: Set<string>): string {
  let result = name
  for (let n = 1; taken.has(foldCase(result)); n++) result = `${name}:${n}`
  taken.add(foldCase(result))
  return result
}

/** Converts an error of SQLite to one for the user, and returns others unchanged. */
export function explainSqlError(error: unknown): unknown {
  if (!isError(error) || !('errcode' in error)) return error
  if (error.errcode === SQLITE_READONLY)
    return invalid(`the query must not change data; ${COPY_NOTICE}`)
  return invalid(`SQLite: ${error.message}`, { cause: error })
}

const quote = (name: string): string => `"${name.replaceAll('"', '""').replaceAll('\0', ' ')}"`

/** SQLite ignores the case of ASCII letters only. */
const foldCase = (name: string): string => name.replace(/[A-Z]/g, (letter) => letter.toLowerCase())

function toSqlValue(value: unknown): SQLInputValue {
  if (value === undefined || value === null) return null
  if (typeof value === 'string' || value instanceof Uint8Array) return value
  if (typeof value === 'boolean') return BigInt(value)
  // Bind integers as BigInt. Node.js binds a number as REAL, so 1 would convert to the text "1.0".
  if (typeof value === 'number') return Number.isSafeInteger(value) ? BigInt(value) : value
  if (typeof value === 'bigint') return BigInt.asIntN(64, value) === value ? value : String(value)
  return value instanceof Date ? value.toISOString() : rowJson(value)
}

/** SQLite names a missing table only in its message. */
function missingTableOf(error: unknown): string | undefined {
  return /^no such table: (?:main\.)?(.*)$/s.exec(errorMessage(error))?.[1]
}
