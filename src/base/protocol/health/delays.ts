import { type ByteReader, type ByteWriter, Malformed } from '../bytes.ts'
import { ID_BYTES_MAX } from '../cluster/map.ts'
import type { NodeId } from '../ids.ts'

// The order of both lists is part of the encoding.
export const DELAYED_WORK = ['move', 'merge', 'removal', 'catch-up', 'repair'] as const
export const DELAY_CAUSES = [
  'queued',
  'verifying',
  'node-down',
  'stalled-disk',
  'single-link',
  'low-disk',
  'slow-disk',
  'damaged-replica',
  'no-leader',
  'last-relay',
  'timed-out',
  'no-progress',
  'lagging-replica',
  'snapshot-restarts',
  'no-intact-copy'
] as const

export type DelayCause = (typeof DELAY_CAUSES)[number]

/**
 * Moves of groups, merges of logs, removals of nodes, or lagging or damaged replicas that wait for
 * the same reason.
 */
export interface Delay {
  readonly work: (typeof DELAYED_WORK)[number]
  readonly count: number
  readonly cause: DelayCause
  /** The node that they wait for, if there is one. */
  readonly node?: NodeId
}

/** Whether the work waits for a fault to end, rather than for other work. */
export const isBlocked = ({ cause }: Pick<Delay, 'cause'>): boolean =>
  cause !== 'queued' && cause !== 'verifying'

/** Layout: work u8 · cause u8 · count · node id, which may be empty. */
export function writeDelay(writer: ByteWriter, { work, cause, count, node = '' }: Delay): void {
  writer.u8(DELAYED_WORK.indexOf(work)).u8(DELAY_CAUSES.indexOf(cause)).figure(count).text(node)
}

/** Throws Malformed. */
export function readDelay(reader: ByteReader): Delay {
  const [work, cause] = [DELAYED_WORK[reader.u8()], DELAY_CAUSES[reader.u8()]]
  if (work === undefined || cause === undefined) throw new Malformed('unknown kind of delay')
  const [count, node] = [reader.varint(), reader.text(ID_BYTES_MAX)]
  return { work, count, cause, ...(node !== '' && { node }) }
}
