import type { CallOptions } from '../../client/api/key-api.ts'
import { completionOf, type Descriptor, indexedColumnsOf } from './catalogue.ts'
import { countChanges } from './count-changes.ts'
import type { Definition } from './definition.ts'
import { blameRow } from './errors.ts'
import { readerOf } from './reader.ts'
import { cellOf, describeColumns, isMissing, ROW_CODEC } from './row.ts'
import type { OpenTable } from './table-transaction.ts'
import { joinTable } from './transaction.ts'

/** Enough for all versions of a program that run at the same time. */
const COMPLETIONS_MAX = 16

export function needsCompletion(descriptor: Descriptor, definition: Definition): boolean {
  const completion = completionOf(descriptor, definition)
  return completion !== undefined && !descriptor.completions?.includes(completion)
}

/**
 * An index has the stored values, so that every version of a program can maintain it. This stores
 * each row as readers see it, if the two differ in a column that is or will be indexed.
 */
export async function completeRows(
  open: OpenTable,
  definition: Definition,
  options: CallOptions
): Promise<void> {
  const { table, schema } = open
  const { descriptor, layout, store } = table
  const completion = completionOf(descriptor, definition) as string
  const columns = indexedColumnsOf(descriptor, definition)
  const filled = new Set<string>()
  // Unlike `rewrite`, it does not validate: an invalid row is readable, and must be found too.
  const complete = (bytes: Uint8Array) => Promise.resolve(schema.decode(bytes))
  const rows = readerOf(store, options).scan({ prefixes: layout.rowPrefixes })
  await countChanges(rows, async ({ value }) => {
    const stored = ROW_CODEC.decode(value)
    try {
      const outdated = schema.outdatedColumns(value, columns)
      if (outdated.length === 0) return false
      for (const column of outdated) if (isMissing(cellOf(stored, column))) filled.add(column)
      return await store.transaction((tx) => joinTable(tx, open).upgrade(stored, complete), options)
    } catch (error) {
      const row = `the row ${describeColumns(stored, descriptor.key)} of the table ${table.name}`
      throw options.signal?.aborted ? error : blameRow(error, `${row} cannot be indexed`)
    }
  })
  await table.change((stored) => {
    const { completions = [], filledColumns = [] } = stored
    if (completions.includes(completion)) return undefined
    return {
      ...stored,
      completions: [...completions, completion].slice(-COMPLETIONS_MAX),
      filledColumns: [...filled.union(new Set(filledColumns))]
    }
  }, options)
}
