import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { sealedRow } from '../../../../../src/core/state/rows/record-hash.ts'
import { subKeyOf } from '../../../../../src/core/storage/layout/store-keys.ts'
import { filled, keyOf, type SeparatedHarness } from './store-harness.ts'

export const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i)
export const recordOf = (key: Uint8Array, text: string, length = 992): Uint8Array =>
  sealedRow(subKeyOf(key), [utf8(filled(text, length))])

export function put(harness: SeparatedHarness, names: readonly number[], text: string): void {
  const keys = names.map((name) => keyOf(`${name}`))
  harness.write(keys.map((key) => ({ key, value: recordOf(key, text) })))
}

/** Counts the lookups of rows from now on. */
export function countLookups({ rows }: SeparatedHarness): () => number {
  const get = rows.get.bind(rows)
  let count = 0
  rows.get = (key) => {
    if (key[0] !== 0) count++
    return get(key)
  }
  return () => count
}
