import { recordProbes } from '../../../src/platform/code-probe.ts'
import { loadHash } from '../../../src/protocol/partitioning.ts'
import { runSeed, type SeedReport } from './seed.ts'

export interface SeedAnswer {
  readonly report: SeedReport
  /** The marks of rare paths that it came by. */
  readonly probes: readonly string[]
}

await loadHash()

// A process that runs one seed after the other, as they are sent, and answers each.
process.on('message', (seed: string) => {
  const probes = recordProbes()
  const report = runSeed(seed)
  const answer: SeedAnswer = { report, probes: [...probes] }
  process.send?.(answer)
})
