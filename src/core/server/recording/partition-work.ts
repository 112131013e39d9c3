import {
  type Attributed,
  addAttributed,
  type Cause,
  NOTHING
} from '../../../base/protocol/inspection/causes.ts'
import { MINUTE_MS } from './traffic.ts'

const MINUTES = 10

/** The typical time of all nodes for a key or a page, in µs. Only the proportions matter. */
export const WORK = { read: 20, write: 80, page: 400, perWrittenByte: 0.03 } as const

/** The sampled work that each partition has caused on this node in the last ten minutes. */
export class PartitionWork {
  readonly #minutes = new Map<number, Map<number, Attributed>>()

  add(partition: number, amount: number, cause: Cause | undefined, now: number): void {
    const minute = this.#expire(now)
    const sums = this.#minutes.getOrInsertComputed(minute, () => new Map<number, Attributed>())
    addTo(sums, partition, { amount, cause, lead: cause === undefined ? 0 : amount })
  }

  recent(now: number): ReadonlyMap<number, Attributed> {
    this.#expire(now)
    const sums = new Map<number, Attributed>()
    for (const minute of this.#minutes.values())
      for (const [partition, work] of minute) addTo(sums, partition, work)
    return sums
  }

  /** Returns the present minute. */
  #expire(now: number): number {
    const present = Math.floor(now / MINUTE_MS)
    for (const minute of this.#minutes.keys())
      if (minute <= present - MINUTES) this.#minutes.delete(minute)
    return present
  }
}

function addTo(sums: Map<number, Attributed>, partition: number, work: Attributed): void {
  sums.set(partition, addAttributed(sums.get(partition) ?? NOTHING, work))
}
