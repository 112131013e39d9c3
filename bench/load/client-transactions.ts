import type { KeyMesh } from 'keymesh'
import type { Sale } from './busy-keys.ts'
import type { Pair } from './pairs.ts'

/** Writes `value` to both keys atomically. */
export function putBoth(kv: KeyMesh<Uint8Array>, keys: Pair, value: Uint8Array): Promise<unknown> {
  return kv.batch([
    { put: keys[0], value },
    { put: keys[1], value }
  ])
}

export function sell(kv: KeyMesh<Uint8Array>, sale: Sale, value: Uint8Array): Promise<unknown> {
  return kv.batch(operationsOf(sale, value))
}

/** The library and HTTP take the same operations. */
export function operationsOf<V>({ order, increments }: Sale, value: V) {
  return order === undefined ? increments : [{ put: order, value }, ...increments]
}

/** Swaps the values of two keys. Returns undefined if one is missing. */
export async function swap(kv: KeyMesh<Uint8Array>, keys: Pair): Promise<unknown> {
  return await kv.transaction(async (tx) => {
    const [first, second] = await tx.getMany(keys)
    if (first === undefined || second === undefined) return undefined
    tx.put(keys[0], second)
    tx.put(keys[1], first)
    return true
  })
}
