import { isDeepStrictEqual } from 'node:util'
import type { KeyMesh } from 'keymesh'
import {
  MINUTES,
  type Minute,
  minuteOf,
  nameOf,
  READINGS,
  type Reading,
  total
} from './pipeline.ts'

export interface Audit {
  readonly stored: number
  readonly minutes: number
  /** The sum of the counts of all minutes. */
  readonly counted: number
  readonly discrepancies: readonly string[]
}

/** Compares every reading and every minute at the centre with the acknowledged readings. */
export async function audit(centre: KeyMesh, acknowledged: readonly Reading[]): Promise<Audit> {
  const readings = await readAll<Reading>(centre, READINGS)
  const minutes = await readAll<Minute>(centre, MINUTES)
  const byMinute = [...Map.groupBy(acknowledged, minuteOf)]
  return {
    stored: readings.size,
    minutes: minutes.size,
    counted: [...minutes.values()].reduce((sum, { count }) => sum + count, 0),
    discrepancies: [
      ...compare(readings, new Map(acknowledged.map((one) => [READINGS + nameOf(one), one]))),
      ...compare(minutes, new Map(byMinute.map(([name, some]) => [MINUTES + name, total(some)])))
    ]
  }
}

async function readAll<T>(kv: KeyMesh, prefix: string): Promise<Map<string, T>> {
  const values = new Map<string, T>()
  for await (const { key, value } of kv.scan<T>({ prefix })) values.set(key, value)
  return values
}

function compare<T>(stored: Map<string, T>, expected: Map<string, T>): string[] {
  const show = (value: T | undefined): string => JSON.stringify(value) ?? 'absent'
  return [...new Set([...stored.keys(), ...expected.keys()])]
    .filter((key) => !isDeepStrictEqual(stored.get(key), expected.get(key)))
    .map((key) => `${key} is ${show(stored.get(key))}, but should be ${show(expected.get(key))}`)
}
