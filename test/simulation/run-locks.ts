import { parseArgs } from 'node:util'
import { loadHash } from '../../src/base/protocol/partitioning.ts'
import { runLockSeed } from './harness/lock-seed.ts'

await loadHash()

// `node test/simulation/run-locks.ts --seeds N [--from K] [--seconds S]` runs the lock workloads
// with the seeds K, K+1, … and exits with 1 if a seed fails.

const { values } = parseArgs({
  options: {
    seeds: { type: 'string', default: '100' },
    from: { type: 'string', default: '1' },
    seconds: { type: 'string', default: '3600' }
  }
})

const began = performance.now()
const sum = { seeds: 0, broken: 0, faults: 0, calls: 0, simulatedMs: 0 }
const from = Number(values.from)
for (let seed = from; seed < from + Number(values.seeds); seed++) {
  if (performance.now() - began > Number(values.seconds) * 1_000) break
  const { failure, faults, calls, simulatedMs } = runLockSeed(String(seed))
  sum.seeds++
  sum.faults += faults
  sum.calls += calls
  sum.simulatedMs += simulatedMs
  if (failure === undefined) continue
  sum.broken++
  console.log(`seed ${seed}: ${failure}`)
}
console.log(JSON.stringify(sum))
process.exitCode = sum.broken === 0 ? 0 : 1
