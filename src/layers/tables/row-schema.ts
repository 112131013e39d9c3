import { invalid } from '../../base/protocol/errors.ts'
import type { Definition } from './definition.ts'
import { InvalidRowError } from './errors.ts'
import { mergeUpdate } from './merge/merge-update.ts'
import { mayOmit, originalsOf, storedValueOf, traceInput } from './merge/origins.ts'
import {
  checkObject,
  describeCell,
  hasSameCell,
  isObject,
  isSameValue,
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

  /**
   * Returns the stored row with `change` applied and validated. What the change leaves alone stays
   * as it is stored, although the validator may strip it or transform it again.
   */
  async update(bytes: Uint8Array, change: unknown): Promise<Row> {
    const [before, copy] = [this.decode(bytes), this.decode(bytes)]
    const originals = originalsOf(copy, before)
    const isFunction = typeof change === 'function'
    const input = isFunction
      ? checkResult(change(copy))
      : { ...copy, ...checkObject(change, 'the change') }
    const validate = (row: Row) =>
      this.#definition.schema['~standard'].validate(isFunction ? row : withoutUndefined(row))
    const output = await this.validate(isFunction ? input : withoutUndefined(input))
    if (isSameValue(input, output) && !mayOmit(before, input)) return output
    // Reject a cyclic row before the merge descends into it.
    ROW_CODEC.encode(output)
    const baseline = await validate(this.decode(bytes))
    const stored = storedValueOf(before, baseline.issues ? undefined : baseline.value)
    return await mergeUpdate(traceInput(input, stored, originals), output, validate)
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
