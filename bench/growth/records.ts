import type { KeyMesh } from 'keymesh'
import { randomIndexes } from '../load/job.ts'
import { fillKeys } from '../rig/keymesh.ts'
import { keyAt, positionOf, zipfian } from '../ycsb/keys.ts'
import type { KeySpace } from './workload.ts'

const RECORD = crypto.getRandomValues(new Uint8Array(1_000))
const SCAN_RECORDS_MAX = 100
const CALLS_PER_INSERT = 20
const DRAWS = 2 ** 20

/** The records and the calls of YCSB's workload E. */
export class Records {
  readonly #prefix: string
  readonly #count: number
  readonly #rankOf: (uniform: number) => number
  readonly #draw = randomIndexes(DRAWS, 1)
  #calls = 0

  constructor({ prefix, keys }: KeySpace) {
    this.#prefix = prefix
    this.#count = keys
    this.#rankOf = zipfian(keys)
  }

  fill(kv: KeyMesh<Uint8Array>): Promise<void> {
    const keys = Array.from({ length: this.#count }, (_, number) => this.#keyOf(number))
    return fillKeys(kv, keys, RECORD)
  }

  async scanOrInsert(kv: KeyMesh<Uint8Array>): Promise<unknown> {
    const call = this.#calls++
    if (call % CALLS_PER_INSERT === 0) return await kv.put(this.#keyOf(this.#count + call), RECORD)
    const start = this.#keyOf(this.#rankOf(this.#draw() / DRAWS))
    const limit = 1 + (this.#draw() % SCAN_RECORDS_MAX)
    const keys: string[] = []
    for await (const { key } of kv.scan({ start, end: `${this.#prefix}v`, limit })) keys.push(key)
    if (keys[0] !== start) throw new Error(`a scan from ${start} missed that key`)
    return keys
  }

  #keyOf(number: number): string {
    return this.#prefix + keyAt(positionOf(number))
  }
}
