import { parseArgs } from 'node:util'
import { loadHash } from '../../src/base/protocol/keys/partitioning.ts'
import { runLockSeed } from '../simulation/harness/lock-seed.ts'
import { runSeed } from '../simulation/harness/seed.ts'

// `node test/mutants/search.ts --from K --seeds N [--locks]` runs seeds K, K+1, … until one fails.
// It prints that failure as JSON, or `null`.

export interface Failure {
  readonly seed: number
  readonly message: string
}

/** How long faults are injected in each seed, in simulated time. */
const CHAOS_MS = 4_000

function findFailure(from: number, count: number, usesLocks: boolean): Failure | null {
  for (let seed = from; seed < from + count; seed++) {
    const { failure } = usesLocks ? runLockSeed(String(seed)) : runSeed(String(seed), CHAOS_MS)
    if (failure !== undefined) return { seed, message: failure }
  }
  return null
}

const { values } = parseArgs({
  options: {
    from: { type: 'string', default: '1' },
    seeds: { type: 'string', default: '1' },
    locks: { type: 'boolean', default: false }
  }
})
await loadHash()
console.log(JSON.stringify(findFailure(Number(values.from), Number(values.seeds), values.locks)))
