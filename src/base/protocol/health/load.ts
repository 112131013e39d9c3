import type { ByteReader, ByteWriter } from '../bytes.ts'
import type { NodeLoad } from '../inspection/api.ts'

/** The first version that reads the loads in a cluster view. */
export const LOADS_SINCE = 4

/** A load has three decimal places. */
const SCALE = 1_000

export const roundLoad = (figure: number): number => Math.round(figure * SCALE) / SCALE

/** Layout: busy · requests · transactions · twoPhaseCommits, as varints in thousandths. */
export function writeLoad(writer: ByteWriter, load: NodeLoad): void {
  for (const figure of [load.busy, load.requests, load.transactions, load.twoPhaseCommits])
    writer.figure(figure * SCALE)
}

export function readLoad(reader: ByteReader): NodeLoad {
  const read = (): number => reader.varint() / SCALE
  return { busy: read(), requests: read(), transactions: read(), twoPhaseCommits: read() }
}

/** The load of each member of a cluster; null if it is unknown. */
type Loads = readonly (NodeLoad | null)[]

/** The share of the known transactions that use two-phase commit, or null if there are none. */
export function twoPhaseShare(loads: Loads): number | null {
  const total = (figure: keyof NodeLoad): number =>
    loads.reduce((sum, load) => sum + (load?.[figure] ?? 0), 0)
  const twoPhase = total('twoPhaseCommits')
  // A two-phase commit is counted when it begins, and a transaction when it ends.
  const all = Math.max(twoPhase, total('transactions'))
  return all === 0 ? null : roundLoad(twoPhase / all)
}

export function describeTwoPhaseShare(loads: Loads): string {
  const known = loads.filter((load) => load !== null).length
  if (known === 0) return 'unknown'
  const share = twoPhaseShare(loads)
  const text = `${share === null ? 'no' : `${Math.round(100 * share)}% of`} recent transactions`
  return known === loads.length ? text : `${text} on ${known} of ${loads.length} nodes`
}
