import { BUSY_KEY_LOADS, isBusyKeyLoad } from '../load/job.ts'
import type { Pair } from '../load/pairs.ts'

export const APIS = ['client', 'http'] as const
export const DEFAULT_LOADS = ['put', 'get', 'tagged', 'txn', 'rmw', ...BUSY_KEY_LOADS] as const
export const LOADS = [...DEFAULT_LOADS, 'scan'] as const
export type Api = (typeof APIS)[number]
export type GrowthLoad = (typeof LOADS)[number]

export const VALUE_BYTES = 100
/** With one pair, a transaction would wait for the intents of the same caller's previous one. */
export const KEYS_PER_CALLER_MIN = 4

export interface KeySpace {
  readonly prefix: string
  readonly keys: number
}

/** Over HTTP, autocannon sends the other loads, whose requests can be built in advance. */
export const needsPlainConnections = (load: GrowthLoad): boolean =>
  load === 'rmw' || isBusyKeyLoad(load)

/** The keys that the generator writes before the first load. */
export const storedKeys = (space: KeySpace): string[] => pairsByCaller(space, 'get', 1).flat(2)

/**
 * The keys of each caller. No two callers share a key, so transactions never conflict. The keys of
 * a tagged pair are in one partition, and the others wherever they hash to.
 */
export function pairsByCaller(
  { prefix, keys }: KeySpace,
  load: GrowthLoad,
  callers: number
): Pair[][] {
  const length = Math.floor(keys / 2 / callers)
  const pairAt = (i: number): Pair => {
    const stem = load === 'tagged' ? `${prefix}{${i}}` : `${prefix}${i}`
    return [`${stem}/a`, `${stem}/b`]
  }
  return Array.from({ length: callers }, (_, caller) =>
    Array.from({ length }, (_, i) => pairAt(i * callers + caller))
  )
}

/** Returns a function that cycles through the items of the given caller. */
export function cycle<T>(byCaller: readonly (readonly T[])[]): (caller: number) => T {
  const positions = byCaller.map(() => 0)
  return (caller) => {
    const items = byCaller[caller] ?? []
    const position = positions[caller] ?? 0
    positions[caller] = (position + 1) % items.length
    return items[position] as T
  }
}
