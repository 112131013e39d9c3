import { invalid } from '../protocol/errors.ts'
import type { Definition } from './definition.ts'
import { InvalidRowError } from './errors.ts'
import {
  checkObject,
  describeCell,
  hasSameCell,
  isObject,
  ROW_CODEC,
  type Row,
  shallowCopy
} from './row.ts'

/** Applies the validator and the `upgrade` function of a table to its rows. */
export class RowSchema {
  readonly #table: string
  readonly #definition: Definition

  constructor(table: string, definition: Definition) {
    this.#table = table
    this.#definition = definition
  }

  /** Decodes a stored row and applies the table's `upgrade` function, if any. */
  decode(bytes: Uint8Array): Row {
    const { upgrade } = this.#definition
    const stored = ROW_CODEC.decode(bytes)
    return upgrade === undefined ? stored : checkObject(upgrade(stored), 'the result of upgrade()')
  }

  /** Returns the row both before (`stored`) and after (`row`) the table's `upgrade` function. */
  decodeBoth(bytes: Uint8Array): { readonly stored: Row; readonly row: Row } {
    const row = this.decode(bytes)
    // Decode twice, because `upgrade` may modify its argument.
    return { row, stored: this.#definition.upgrade === undefined ? row : ROW_CODEC.decode(bytes) }
  }

  needsUpgrade(bytes: Uint8Array): boolean {
    const { stored, row } = this.decodeBoth(bytes)
    return Object.keys({ ...stored, ...row }).some((column) => !hasSameCell(stored, row, column))
  }

  /** Returns the validator's output. Rejects with InvalidRowError. */
  async validate(input: unknown): Promise<Row> {
    // Validate a copy: some validators return their input, which the caller may reuse for its next
    // row.
    const copy = shallowCopy(input)
    const result = await this.#definition.schema['~standard'].validate(copy)
    if (result.issues !== undefined) throw new InvalidRowError(this.#table, result.issues)
    return checkObject(result.value, 'a row')
  }

  /** Returns the stored row with `change` applied and validated. */
  async update(bytes: Uint8Array, change: unknown): Promise<Row> {
    const before = this.decode(bytes)
    const input =
      typeof change === 'function'
        ? checkResult(change(this.decode(bytes)))
        : withoutUndefined({ ...before, ...checkObject(change, 'the change') })
    const output = await this.validate(input)
    return { ...output, ...(await this.#columnsToKeep(before, input, output)) }
  }

  /**
   * Returns the old values of columns that only the validator changed, such as by stripping an
   * unknown column or transforming a value again. Omits those computed from an updated column.
   */
  async #columnsToKeep(before: Row, input: Row, output: Row): Promise<Row> {
    const altered = Object.entries(before).filter(
      ([column]) => !hasSameCell(before, output, column) && hasSameCell(before, input, column)
    )
    if (altered.length === 0) return {}
    const result = await this.#definition.schema['~standard'].validate({ ...before })
    const baseline = result.issues === undefined ? (result.value as Row) : output
    return Object.fromEntries(altered.filter(([column]) => hasSameCell(baseline, output, column)))
  }
}

/** Some validators reject an optional column whose value is undefined. */
const withoutUndefined = (row: Row): Row =>
  Object.fromEntries(Object.entries(row).filter(([, value]) => value !== undefined))

function checkResult(result: unknown): Row {
  if (isObject(result)) return result
  throw invalid(
    `the function passed to update() must return the new row, not ${describeCell(result)}; ` +
      'use db.transaction for asynchronous work'
  )
}
