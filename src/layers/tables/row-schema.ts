import { invalid } from '../../base/protocol/errors.ts'
import { type Descriptor, indexedColumnsOf } from './catalogue.ts'
import { checkQueryColumns, checkUpdateColumns } from './column-checks.ts'
import { lacksField, withDefaults } from './defaults.ts'
import type { Definition } from './definition.ts'
import { blameRow, InvalidRowError } from './errors.ts'
import { isAlwaysSet } from './json-schema.ts'
import { mergeUpdate } from './merge/merge-update.ts'
import { mayOmit, originalsOf, storedValueOf, traceInput } from './merge/origins.ts'
import type { CheckedQuery } from './query.ts'
import {
  cellOf,
  checkObject,
  describeCell,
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
  #isAsynchronous = false

  constructor(table: string, definition: Definition) {
    this.#table = table
    this.#definition = definition
  }

  get hasUpgrade(): boolean {
    return this.#definition.upgrade !== undefined
  }

  /** Decodes a stored row, applies the table's `upgrade` function, and adds missing defaults. */
  decode(bytes: Uint8Array): Row {
    return this.#complete(this.#upgrade(bytes), bytes)
  }

  /** Returns the row both as it is `stored` and as `decode` returns it. */
  decodeBoth(bytes: Uint8Array): { readonly stored: Row; readonly row: Row } {
    const upgraded = this.#upgrade(bytes)
    // Decode twice, because `upgrade` may modify its argument.
    const stored = this.#definition.upgrade === undefined ? upgraded : ROW_CODEC.decode(bytes)
    return { stored, row: this.#complete(upgraded, bytes) }
  }

  /** Whether `decode` may return a value in a column in which the stored row has none. */
  mayFill(column: string, { key, filledColumns }: Descriptor): boolean {
    const { defaulted, jsonSchema } = this.#definition
    if (key.includes(column)) return false
    if (defaulted.includes(column)) return true
    return this.hasUpgrade && (isAlwaysSet(jsonSchema, column) || !!filledColumns?.includes(column))
  }

  /** Those of `columns` in which `decode` returns another value than the stored one. */
  outdatedColumns(bytes: Uint8Array, columns: readonly string[]): string[] {
    const { stored, row } = this.decodeBoth(bytes)
    const valueIn = (of: Row, column: string): unknown => cellOf(of, column) ?? null
    return columns.filter((column) => !isSameValue(valueIn(stored, column), valueIn(row, column)))
  }

  /** Returns the row to store for a validated one: `upgrade` may change its indexed values too. */
  toStored(row: Row, descriptor: Descriptor): Row {
    const columns = this.hasUpgrade ? indexedColumnsOf(descriptor) : []
    if (columns.length === 0) return row
    const bytes = ROW_CODEC.encode(row)
    return this.outdatedColumns(bytes, columns).length === 0 ? row : this.decode(bytes)
  }

  /**
   * Returns the row that `rewrite` must store, or undefined if the stored one is current. Unlike
   * `decode`, it finds the defaults of any validator.
   */
  async rewrite(bytes: Uint8Array): Promise<Row | undefined> {
    const { stored, row } = this.decodeBoth(bytes)
    const result = await this.#definition.schema['~standard'].validate(this.#upgrade(bytes))
    const output = result.issues === undefined ? result.value : undefined
    const isCurrent =
      isSameValue(stored, withDefaults(row, output)) &&
      (output !== undefined || !lacksField(this.#definition.jsonSchema, row))
    return isCurrent ? undefined : withDefaults(await this.update(bytes, {}), output)
  }

  checkQuery(query: CheckedQuery, knownColumns: readonly string[]): void {
    checkQueryColumns(this.#definition.jsonSchema, knownColumns, query)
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

  /** Validates all rows. An error names the position of its row. */
  async validateMany(inputs: unknown): Promise<Row[]> {
    if (!Array.isArray(inputs)) {
      throw invalid(`insertMany() needs an array of rows, not ${describeCell(inputs)}`)
    }
    const validateAt = (input: unknown, i: number): Promise<Row> =>
      this.validate(input).catch((error: unknown) => {
        throw blameRow(error, `rows[${i}]`)
      })
    return await Promise.all(Array.from(inputs, validateAt))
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
    checkUpdateColumns(this.#definition.jsonSchema, before, input)
    if (isSameValue(input, output) && !mayOmit(before, input)) return output
    // Reject a cyclic row before the merge descends into it.
    ROW_CODEC.encode(output)
    const baseline = await validate(this.decode(bytes))
    const stored = storedValueOf(before, baseline.issues ? undefined : baseline.value)
    return await mergeUpdate(traceInput(input, stored, originals), output, validate)
  }

  #upgrade(bytes: Uint8Array): Row {
    const { upgrade } = this.#definition
    const stored = ROW_CODEC.decode(bytes)
    return upgrade === undefined ? stored : checkObject(upgrade(stored), 'the result of upgrade()')
  }

  /**
   * Runs the validator only for a row that lacks a field, so current rows are read at full speed.
   */
  #complete(row: Row, bytes: Uint8Array): Row {
    const { schema, jsonSchema } = this.#definition
    if (this.#isAsynchronous || !lacksField(jsonSchema, row)) return row
    // Validate another copy, because a validator may modify its input.
    const result = schema['~standard'].validate(this.#upgrade(bytes))
    if (!('then' in result)) return result.issues ? row : withDefaults(row, result.value)
    // A read cannot wait for this validator. `rewrite` does, and reports its failures.
    this.#isAsynchronous = true
    void Promise.allSettled([result])
    return row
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
