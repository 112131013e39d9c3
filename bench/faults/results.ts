import type { Machine } from '../rig/machine.ts'
import type { Measurement } from '../rig/measurements.ts'
import type { Failover } from './failover.ts'
import type { Options } from './options.ts'
import type { Silences } from './silence.ts'
import type { Stop } from './stopping.ts'

/** The result file of one run. bench/results/README.md describes its fields. */
export interface Results {
  readonly format: 1
  readonly at: string
  readonly commit: string
  readonly machine: Machine
  readonly settings: Omit<Options, 'directory' | 'json'>
  /** The longest event-loop stall of the measuring process. Times of this order are noise. */
  readonly stalledMs: number
  readonly failover: Failover | null
  readonly frozen: Silences | null
  readonly silentLink: Silences | null
  readonly stops: readonly Stop[] | null
  readonly measurements: readonly Measurement[]
}
