export type { TuplePart } from '../../client/api/key-api.ts'
export type {
  Bounds,
  Deletion,
  Filter,
  Grant,
  Issue,
  LiveOptions,
  LiveResults,
  Lookup,
  OpenOptions,
  Page,
  Query,
  RowOf,
  Schema,
  Table,
  TableDefinition,
  TableOptions,
  Tables,
  TablesTx,
  TableTx,
  TableTypes,
  UniqueValues,
  Update,
  Where
} from './api.ts'
export { defineTable } from './definition.ts'
export { dropTable } from './drop-table.ts'
export { ColumnMismatchError, DuplicateError, InvalidRowError } from './errors.ts'
export { liveQuery } from './live-rows.ts'
export { bindTables, openTables } from './open-tables.ts'
export { within } from './transaction.ts'
export { packTuple, unpackTuple } from './tuple-keys.ts'
