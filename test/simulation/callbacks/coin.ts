import type { Random } from '../../../src/base/platform/random.ts'
import type { KeyMeshError } from '../../../src/base/protocol/errors.ts'
import type { KeyMesh, Tx } from '../../../src/client/api/api.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { get, keyOf, type Observation, PREFIXES, type Slot, scan } from './reads.ts'

const SLOTS: readonly Slot[] = PREFIXES.flatMap((prefix) =>
  ['coin0', 'coin1'].map((rest) => ({ prefix, rest }))
)

/**
 * Goal: a key that is created and deleted again during a transaction counts as changed. Method: one
 * coin moves between a few keys, so every consistent read of all of them finds it exactly once.
 */
export class Coin {
  moves = 0
  readonly #random: Random

  constructor(random: Random) {
    this.#random = random
  }

  /** The network already drops frames. A late copy of an attempt must not add a second coin. */
  async prepare(kv: KeyMesh): Promise<void> {
    const key = keyOf(pick(this.#random, SLOTS))
    const ops = [key, 'prepared'].map((put) => ({ put, value: true }))
    const place = () => kv.txn({ if: [{ key: 'prepared', exists: false }], ops })
    const unlessFault = (error: KeyMeshError): void => {
      if (!error.retryable && error.outcome !== 'unknown') throw error
    }
    while ((await place().catch(unlessFault)) === undefined);
  }

  readonly move = async (kv: KeyMesh): Promise<void> => {
    const found = await kv.transaction(
      async (tx) => {
        const keys = await this.#find(tx)
        for (const key of keys) tx.delete(key)
        tx.put(keyOf(pick(this.#random, SLOTS)), true)
        return keys
      },
      { timeout: 5_000 }
    )
    this.moves++
    checkSingle(found)
  }

  readonly look = async (kv: KeyMesh, timeout = 5_000): Promise<void> => {
    checkSingle(await kv.transaction((tx) => this.#find(tx), { timeout }))
  }

  /** Reads each prefix with a scan or with gets, all at once or one after the other. */
  async #find(tx: Tx): Promise<readonly string[]> {
    const random = this.#random
    const read = (prefix: string): Promise<Observation[]> => {
      const own = SLOTS.filter((slot) => slot.prefix === prefix)
      const range = { prefixes: [prefix], start: 'coin', end: 'coio' }
      if (random.below(2) === 0) return get(tx, own)
      return scan(tx, { ...range, reverse: random.below(2) === 0 }, own)
    }
    const seen: Observation[][] = []
    if (random.below(2) === 0) seen.push(...(await Promise.all(PREFIXES.map(read))))
    else for (const prefix of PREFIXES) seen.push(await read(prefix))
    return seen.flat().flatMap(([key, value]) => (value === undefined ? [] : [key]))
  }
}

function checkSingle(found: readonly string[]): void {
  if (found.length !== 1)
    throw new Violation(`a transaction found ${found.length} coins instead of one: ${found}`)
}
