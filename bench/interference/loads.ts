import type { KeyMesh } from 'keymesh'
import { filled, KEY_PREFIX, keysOf, randomIndexes } from '../load/job.ts'
import { clientModule, fillKeys } from '../rig/keymesh.ts'

export const LOADS = [
  'put',
  'increment',
  'batch',
  'refused',
  'callback',
  'scan',
  'lock',
  'large'
] as const
export type Load = (typeof LOADS)[number]

const VALUE = filled(100)
const LARGE_VALUE = filled(100_000)
const SCANNED_KEYS = 10
const PRODUCTS = 20
/** More than any run can sell. */
const STOCK = 1e12
const TOTAL = 'total'

/** The ordinary loads of one client, which all use the same records. */
export interface Loads {
  /** Each makes one call of its load. */
  readonly calls: Readonly<Record<Load, () => Promise<unknown>>>
  /** Gives every record its small value. */
  fill(): Promise<void>
}

export async function prepareLoads(kv: KeyMesh<Uint8Array>, count: number): Promise<Loads> {
  const { hasCode } = await clientModule()
  const keys = keysOf(count)
  const [drawKey, drawProduct] = [randomIndexes(count, 1), randomIndexes(PRODUCTS, 2)]
  const record = (): string => keys[drawKey()] as string
  const order = (shelf: 'stock' | 'sold-out') =>
    kv.batch([
      { put: record(), value: VALUE },
      { increment: TOTAL },
      { increment: `${shelf}/${drawProduct()}`, by: -1, min: 0 }
    ])
  for (let product = 0; product < PRODUCTS; product++) await kv.increment(`stock/${product}`, STOCK)

  const calls: Loads['calls'] = {
    put: () => kv.put(record(), VALUE),
    increment: () => kv.increment(TOTAL),
    batch: () => order('stock'),
    async refused() {
      try {
        await order('sold-out')
      } catch (error) {
        if (hasCode(error, 'out_of_bounds')) return
        throw error
      }
      throw new Error('an order of a product that is sold out was not refused')
    },
    callback() {
      const pair = [record(), record()]
      return kv.transaction(async (tx) => {
        await tx.getMany(pair)
        for (const key of pair) tx.put(key, VALUE)
      })
    },
    scan() {
      const start = record()
      return kv.transaction(async (tx) => {
        for await (const _ of tx.scan({ prefix: KEY_PREFIX, start, limit: SCANNED_KEYS }));
        tx.put(start, VALUE)
      })
    },
    async lock() {
      const key = record()
      const fence = await kv.lock(key)
      await kv.put(key, VALUE, { fence })
      await fence.release()
    },
    large: () => kv.put(record(), LARGE_VALUE)
  }
  return { calls, fill: () => fillKeys(kv, keys, VALUE) }
}
