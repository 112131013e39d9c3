import { parseArgs } from 'node:util'
import { loadHash } from '../../src/base/protocol/partitioning.ts'
import { runLockSeed } from '../simulation/harness/lock-seed.ts'
import { runSeed } from '../simulation/harness/seed.ts'

await loadHash()

// `node test/mutants/search.ts --from K --seeds N --seconds S [--locks]` runs seeds K, K+1, … until
// one fails or it has used S seconds of CPU time, and prints one line of JSON.

/** How long faults are injected in each seed, in simulated time. */
const CHAOS_MS = 4_000

const { values } = parseArgs({
  options: {
    from: { type: 'string', default: '1' },
    seeds: { type: 'string', default: '500' },
    seconds: { type: 'string', default: '600' },
    locks: { type: 'boolean', default: false }
  }
})

let seedCount = 0
let simulatedMs = 0
let failure: { seed: number; message: string } | undefined
const from = Number(values.from)
const isTimeUp = (): boolean => process.cpuUsage().user > Number(values.seconds) * 1e6
for (let seed = from; seed < from + Number(values.seeds) && !isTimeUp(); seed++) {
  const report = values.locks ? runLockSeed(String(seed)) : runSeed(String(seed), CHAOS_MS)
  seedCount++
  simulatedMs += report.simulatedMs
  if (report.failure === undefined) continue
  failure = { seed, message: report.failure }
  break
}
console.log(JSON.stringify({ seedCount, simulatedMs, failure }))
