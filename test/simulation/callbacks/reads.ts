import type { Random } from '../../../src/base/platform/random.ts'
import type { Tx } from '../../../src/client/api/api.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'

/** The keys of the first are in all partitions, and those of each other in one. */
export const PREFIXES: readonly string[] = ['all/', '{x}/', '{y}/']

/** A key, divided as `prefixes` of a scan divides it. */
export interface Slot {
  readonly prefix: string
  readonly rest: string
}

/** The rests from `start` up to `end`, under any of `prefixes`. */
export interface Range {
  readonly prefixes: readonly string[]
  readonly start: string
  readonly end: string
}

/** What a read has shown of one key. The value of an absent key is undefined. */
export type Observation = readonly [key: string, value: unknown]

interface ScanOptions extends Range {
  readonly reverse: boolean
  readonly limit?: number | undefined
  /** The loop breaks after this many entries. */
  readonly wanted?: number | undefined
}

export const keyOf = ({ prefix, rest }: Slot): string => prefix + rest

const restOf = (key: string): string => key.slice(key.indexOf('/') + 1)

/** Draws the options with which users scan. */
export function drawScan(random: Random, range: Range): ScanOptions {
  const [ending, count] = [random.below(4), 1 + random.below(4)]
  const limit = ending === 0 ? count : undefined
  return {
    ...range,
    reverse: random.below(2) === 0,
    limit,
    wanted: ending === 1 ? count : undefined
  }
}

export function drawPrefixes(random: Random): readonly string[] {
  const first = pick(random, PREFIXES)
  if (random.below(3) > 0) return [first]
  return PREFIXES.filter((prefix) => prefix === first || random.below(2) === 0)
}

export async function get(tx: Tx, slots: readonly Slot[]): Promise<Observation[]> {
  const keys = slots.map(keyOf)
  const values = keys.length === 1 ? [await tx.get(keys[0] as string)] : await tx.getMany(keys)
  return keys.map((key, i) => [key, values[i]])
}

/** Returns the entries of the scan, and as absent those of `slots` that it has passed over. */
export async function scan(
  tx: Tx,
  { prefixes, start, end, reverse, limit, wanted }: ScanOptions,
  slots: readonly Slot[]
): Promise<Observation[]> {
  const [prefix = ''] = prefixes
  const range =
    prefixes.length > 1
      ? { prefixes, start, end }
      : { prefix, start: prefix + start, end: prefix + end }
  const found = new Map<string, unknown>()
  for await (const { key, value } of tx.scan({ ...range, reverse, limit })) {
    found.set(key, value)
    if (found.size === wanted) break
  }
  const isComplete = found.size !== (limit ?? wanted)
  const reached = restOf([...found.keys()].at(-1) ?? '')
  const isPassed = ({ prefix, rest }: Slot): boolean => {
    if (!prefixes.includes(prefix) || rest < start || rest >= end) return false
    return isComplete || (reverse ? rest > reached : rest < reached)
  }
  const absent = slots
    .filter(isPassed)
    .map(keyOf)
    .filter((key) => !found.has(key))
  return [...found, ...absent.map((key): Observation => [key, undefined])]
}
