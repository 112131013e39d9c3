import { GROUPS_MAX } from './cluster-map.ts'
import { encodeFrame, FRAME, type Frame } from './frame.ts'
import type { GroupId, LogId } from './ids.ts'
import { asChoice, asInteger, asTuple } from './msgpack.ts'
import { decodeStatePage, encodeStatePage, type StateEntry } from './node-messages.ts'

type Parts = readonly Uint8Array[]

const QUERY_TYPES = ['values', 'hashes'] as const
const OUTCOMES = ['rows', 'unavailable'] as const
const NO_BYTES = new Uint8Array(0)

/** Asks for the flushed rows of a partition, at whatever index the receiver has them. */
export interface RowQuery {
  /**
   * `values` returns the first of `keys` with their values, and leaves out those that are absent or
   * unreadable. `hashes` returns the rows from `keys[0]` on, each with its hash unless invalid. In
   * both, an empty reply is the end.
   */
  readonly type: (typeof QUERY_TYPES)[number]
  readonly log: LogId
  readonly group: GroupId
  readonly keys: readonly Uint8Array[]
}

/** Undefined if the node cannot read the partition. */
export type RowReply = readonly StateEntry[] | undefined

export function encodeRowQuery(id: number, { type, log, group, keys }: RowQuery): Parts {
  const body = encodeStatePage(keys.map((key) => [key, NO_BYTES]))
  return encodeFrame([FRAME.rowQuery, id, QUERY_TYPES.indexOf(type), log, group], [body])
}

export function decodeRowQuery({ head, body }: Frame): RowQuery & { readonly id: number } {
  const [, id, type, log, group] = asTuple(head, 5)
  return {
    id: asInteger(id),
    type: asChoice(type, QUERY_TYPES),
    log: asInteger(log, 0, GROUPS_MAX),
    group: asInteger(group, 0, GROUPS_MAX),
    keys: decodeStatePage(body).map(([key]) => key)
  }
}

export function encodeRowReply(id: number, rows: RowReply): Parts {
  const outcome = OUTCOMES.indexOf(rows === undefined ? 'unavailable' : 'rows')
  return encodeFrame([FRAME.rowReply, id, outcome], [encodeStatePage(rows ?? [])])
}

export function decodeRowReply({ head, body }: Frame): { id: number; rows: RowReply } {
  const [, id, outcome] = asTuple(head, 3)
  const hasRows = asChoice(outcome, OUTCOMES) === 'rows'
  return { id: asInteger(id), rows: hasRows ? decodeStatePage(body) : undefined }
}

/** A damaged replica that rows cannot repair sends this to its leader once a second. */
export const encodeSnapshotRequest = (log: LogId): Parts =>
  encodeFrame([FRAME.snapshotRequest, log])

export const decodeSnapshotRequest = ({ head }: Frame): LogId => asInteger(asTuple(head, 2)[1])
