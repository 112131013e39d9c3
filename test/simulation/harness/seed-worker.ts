import { recordProbes } from '../../../src/base/platform/code-probe.ts'
import { loadHash } from '../../../src/base/protocol/keys/partitioning.ts'
import { runSeed, type SeedChoices, type SeedReport } from './seed.ts'

export interface SeedAnswer {
  readonly report: SeedReport
  /** The code probes that the seed reached. */
  readonly probes: readonly string[]
}

await loadHash()
const choices = JSON.parse(process.argv[2] ?? '{}') as SeedChoices

// A worker of SeedPool: runs each seed that it receives and replies with the report.
process.on('message', (seed: string) => {
  const probes = recordProbes()
  const report = runSeed(seed, undefined, choices)
  const answer: SeedAnswer = { report, probes: [...probes] }
  process.send?.(answer)
})
