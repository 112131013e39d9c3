import { recordProbes } from '../../../src/base/platform/code-probe.ts'
import { loadHash } from '../../../src/base/protocol/partitioning.ts'
import { PLACEMENT_NAMES } from '../../../src/testing/simulation/cluster.ts'
import { runSeed, type SeedReport } from './seed.ts'

export interface SeedAnswer {
  readonly report: SeedReport
  /** The code probes that the seed reached. */
  readonly probes: readonly string[]
}

await loadHash()
const placement = PLACEMENT_NAMES.find((name) => name === process.argv[2])

// A worker of SeedPool: runs each seed that it receives and replies with the report.
process.on('message', (seed: string) => {
  const probes = recordProbes()
  const report = runSeed(seed, undefined, placement)
  const answer: SeedAnswer = { report, probes: [...probes] }
  process.send?.(answer)
})
