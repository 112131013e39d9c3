import { zipfian } from '../ycsb/keys.ts'
import { type BusyKeyLoad, randomIndexes } from './job.ts'
import type { Pair } from './pairs.ts'

// The transactions of the loads whose callers all use the same few keys.

/** Counters hold decimal text, and a missing one counts as 0. */
export interface Increment {
  readonly increment: string
  readonly by: number
}

/** The writes of one transaction that needs no value from a read. */
export interface Sale {
  /** A new key, which gets the usual value. */
  readonly order?: string
  readonly increments: readonly Increment[]
}

const STOCKS = 3
const UNIFORM_STEPS = 2 ** 32

/** Orders have new keys in all jobs of a generator. */
let orders = 0

/** Returns a seeded generator of the transactions of a load with counters. */
export function sales(
  load: Exclude<BusyKeyLoad, 'zipfian'>,
  { prefix, keys }: { readonly prefix: string; readonly keys: number }
): () => Sale {
  const total = { increment: `${prefix}total`, by: 1 }
  if (load === 'counter')
    return () => ({ order: `${prefix}order/${orders++}`, increments: [total] })
  const [balance, stock] = [randomIndexes(keys, 1), randomIndexes(STOCKS, 2)]
  return () => ({
    increments: [
      { increment: `${prefix}balance/${balance()}`, by: -1 },
      total,
      { increment: `${prefix}stock/${stock()}`, by: 1 }
    ]
  })
}

/** Returns a seeded generator of two different keys. The first of `keys` is the most frequent. */
export function zipfianPairs(keys: readonly string[]): () => Pair {
  if (keys.length < 2) throw new Error(`zipfian needs two keys, and has ${keys.length}`)
  const [rankOf, uniform] = [zipfian(keys.length), randomIndexes(UNIFORM_STEPS, 1)]
  const draw = (): string => keys[rankOf(uniform() / UNIFORM_STEPS)] as string
  return () => {
    const first = draw()
    let second = draw()
    while (second === first) second = draw()
    return [first, second]
  }
}
