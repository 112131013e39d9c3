import { isError } from '../../base/platform/errors.ts'
import { shareClasses } from '../../base/platform/package-copies.ts'
import { ConflictError, failure, KeyMeshError } from '../../base/protocol/errors.ts'
import type { Issue } from './api.ts'

const ISSUES_SHOWN_MAX = 5
const ROW_CODES: readonly string[] = ['invalid_argument', 'conflict', 'too_large']

/** Two rows would have the same primary key or unique value. Its code is `conflict`. */
export class DuplicateError extends ConflictError {
  readonly table: string
  /** The name of the unique index, or undefined for the primary key. */
  readonly index: string | undefined

  constructor(message: string, place: { table: string; index?: string; revision: number }) {
    super(place.revision, 0, message)
    this.table = place.table
    this.index = place.index
  }
}

/** `update` found no row with its key. */
export class MissingRowError extends KeyMeshError {
  constructor(table: string, key: string) {
    super(failure('not_found', `the table ${table} has no row ${key}`))
  }
}

/**
 * The key given to `update` or `delete` has a further column, and the row has another value there.
 * Its code is `conflict`.
 */
export class ColumnMismatchError extends ConflictError {
  readonly table: string
  /** The column in which the row differs. */
  readonly column: string

  constructor(message: string, place: { table: string; column: string; revision: number }) {
    super(place.revision, 0, message)
    this.table = place.table
    this.column = place.column
  }
}

/** The schema rejected a row. Its code is `invalid_argument`. */
export class InvalidRowError extends KeyMeshError {
  override readonly name = 'InvalidRowError'
  /** The issues as the validator reported them. */
  readonly issues: readonly Issue[]

  constructor(table: string, issues: readonly Issue[]) {
    const reasons = [...issues].slice(0, ISSUES_SHOWN_MAX).map(describeIssue).join('; ')
    super(failure('invalid_argument', `the row is not valid for the table ${table}: ${reasons}`))
    this.issues = issues
  }
}

/** An index was dropped while it was being read or built. */
export class IndexDroppedError extends KeyMeshError {
  constructor(table: string, index: string) {
    const message = `the index ${index} of the table ${table} was dropped during this call`
    super(failure('contention', `${message}; retry it`))
  }
}

shareClasses({
  DuplicateError,
  MissingRowError,
  ColumnMismatchError,
  InvalidRowError,
  IndexDroppedError
})

/**
 * Puts `place` before the message of an error that a row has caused, unlike a fault of the cluster.
 * The error keeps its class and fields.
 */
export function blameRow(error: unknown, place: string): unknown {
  const isOfRow = !(error instanceof KeyMeshError) || ROW_CODES.includes(error.code)
  if (isOfRow && isError(error)) Reflect.set(error, 'message', `${place}: ${error.message}`)
  return error
}

function describeIssue({ path = [], message }: Issue): string {
  const names = Array.from(path, (part) => String(typeof part === 'object' ? part.key : part))
  return names.length === 0 ? message : `${names.join('.')}: ${message}`
}
