import { SHARDS_MAX } from '../../base/protocol/access/table-shards.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { checkFlag, checkInteger, checkNames } from '../../client/calls/arguments.ts'
import type {
  Column,
  IndexOptions,
  Schema,
  TableDefinition,
  TableOptions,
  UniqueValues
} from './api.ts'
import { defaultedColumnsOf, isClosed, type JsonSchema, jsonSchemaOf } from './json-schema.ts'
import { checkObject, describeCell, describeNames, isObject, type Row } from './row.ts'

export interface IndexDefinition {
  readonly name: string
  readonly on: readonly string[]
  readonly unique: boolean
}

/** The validated options of a table. */
export interface Definition {
  readonly schema: Schema
  readonly key: readonly string[]
  readonly shardBy: readonly string[]
  /** If undefined, an existing table may have any number of shards. */
  readonly shards: number | undefined
  readonly indexes: readonly IndexDefinition[]
  /** The columns that the schema declares; empty if the validator does not reveal them. */
  readonly columns: readonly string[]
  /** The columns that have a default, as far as the validator reveals them. */
  readonly defaulted: readonly string[]
  readonly jsonSchema: JsonSchema
  readonly upgrade: ((stored: Row) => unknown) | undefined
}

const NAME = /^[\p{L}\p{N}_][\p{L}\p{M}\p{N}_.-]{0,63}$/u

/**
 * Describes a table for `openTables`. Throws `invalid_argument` if the options are not valid.
 * @example
 * const users = defineTable({
 *   schema: z.object({ id: z.number(), email: z.string() }),
 *   key: ['id'],
 *   indexes: { byEmail: { on: ['email'], unique: true } }
 * })
 */
export function defineTable<
  Input,
  Output extends object,
  Key extends Column<Output>,
  const Indexes extends Readonly<Record<string, IndexOptions<Column<Output>>>> = Record<
    never,
    never
  >
>(
  options: TableOptions<Input, Output, Key, Indexes>
): TableDefinition<{
  input: Input
  row: Output
  key: Pick<Output, Key>
  unique: UniqueValues<Output, Indexes>
}> {
  checkNames(options, ['schema', 'key', 'shardBy', 'shards', 'indexes', 'upgrade'])
  const { schema, upgrade, indexes = {} } = options
  if (typeof schema?.['~standard']?.validate !== 'function') {
    throw invalid('schema must be a Standard Schema validator, such as z.object({ … }) of Zod')
  }
  if (upgrade !== undefined && typeof upgrade !== 'function') {
    throw invalid(`upgrade must be a function, not ${describeCell(upgrade)}`)
  }
  const key = checkColumns(options.key, 'key')
  const shardBy = checkColumns(options.shardBy ?? key, 'shardBy')
  if (!shardBy.every((column) => key.includes(column))) {
    throw invalid(`shardBy ${describeNames(shardBy)} must be part of the key ${describeNames(key)}`)
  }
  const jsonSchema = jsonSchemaOf(schema, 'output')
  const definition: Definition = {
    schema,
    key,
    shardBy,
    shards: checkShards(options.shards),
    indexes: Object.entries(checkObject(indexes, 'indexes')).map(checkIndex),
    columns: Object.keys(jsonSchema.properties ?? {}),
    defaulted: defaultedColumnsOf(jsonSchemaOf(schema, 'input'), jsonSchema),
    jsonSchema,
    upgrade: upgrade as Definition['upgrade']
  }
  if (isClosed(jsonSchema)) checkDeclared(definition)
  return definition
}

/**
 * Throws if the primary key or an index names a column that the schema lacks. Such a key could not
 * be corrected later, and such an index would find nothing.
 */
function checkDeclared({ key, indexes, columns }: Definition): void {
  const check = (subject: string, names: readonly string[]): void => {
    const unknown = names.find((name) => !columns.includes(name))
    if (unknown === undefined) return
    throw invalid(
      `${subject} uses the column ${describeCell(unknown)}, but the schema has only ` +
        describeNames(columns)
    )
  }
  check('the key', key)
  for (const { name, on } of indexes) check(`the index ${name}`, on)
}

export function checkDefinition(name: string, value: unknown): Definition {
  checkName(name, 'a table')
  if (name === 'transaction') {
    throw invalid('a table cannot be named "transaction", because db.transaction is a method')
  }
  if (isObject(value) && Array.isArray(value.columns)) return value as unknown as Definition
  throw invalid(`the table ${name} must be the result of defineTable`)
}

export function checkColumns(value: unknown, subject: string): readonly string[] {
  const columns: unknown[] = Array.isArray(value) ? [...value] : [value]
  if (columns.length === 0 || !columns.every((column) => typeof column === 'string')) {
    throw invalid(`${subject} must be a column name, or a non-empty array of column names`)
  }
  if (new Set(columns).size === columns.length) return columns
  throw invalid(`${subject} has a column twice: ${describeNames(columns)}`)
}

export function checkName(name: string, subject: string): void {
  if (NAME.test(name)) return
  throw invalid(
    `the name of ${subject} must have 1 to 64 letters, digits, "_", "." or "-", not ` +
      describeCell(name)
  )
}

function checkShards(value: unknown): number | undefined {
  const shards = checkInteger(value, 'shards', 1, SHARDS_MAX)
  if (shards === undefined || (shards & (shards - 1)) === 0) return shards
  throw invalid(`shards must be a power of two, not ${shards}`)
}

function checkIndex([name, value]: readonly [string, unknown]): IndexDefinition {
  checkName(name, 'an index')
  const options = isObject(value) ? value : { on: value }
  checkNames(options, ['on', 'unique'])
  const unique = checkFlag(options.unique, 'unique') ?? false
  return { name, on: checkColumns(options.on, `the index ${name}`), unique }
}
