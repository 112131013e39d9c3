import { GROUPS_MAX } from '../../base/protocol/cluster/map.ts'
import { fields, frameOf, integer, integerIn, oneOf } from '../../base/protocol/encoding/head.ts'
import type { GroupId, LogId } from '../../base/protocol/ids.ts'
import { FRAME, type Frame, type Parts } from '../../base/protocol/links/frame.ts'
import {
  decodeStatePage,
  encodeStatePage,
  type StateEntry
} from '../../base/protocol/links/node-messages.ts'

const QUERY_TYPES = ['values', 'hashes'] as const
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

const GROUP = integerIn(0, GROUPS_MAX)
const ROW_QUERY = frameOf(
  FRAME.rowQuery,
  fields({ id: integer, type: oneOf(QUERY_TYPES), log: GROUP, group: GROUP })
)
const ROW_REPLY = frameOf(
  FRAME.rowReply,
  fields({ id: integer, outcome: oneOf(['rows', 'unavailable']) })
)

export const encodeRowQuery = (id: number, query: RowQuery): Parts =>
  ROW_QUERY.encode({ ...query, id }, [encodeStatePage(query.keys.map((key) => [key, NO_BYTES]))])

export function decodeRowQuery({ head, body }: Frame): RowQuery & { readonly id: number } {
  return { ...ROW_QUERY.decode(head), keys: decodeStatePage(body).map(([key]) => key) }
}

export const encodeRowReply = (id: number, rows: RowReply): Parts =>
  ROW_REPLY.encode({ id, outcome: rows ? 'rows' : 'unavailable' }, [encodeStatePage(rows ?? [])])

export function decodeRowReply({ head, body }: Frame): { id: number; rows: RowReply } {
  const { id, outcome } = ROW_REPLY.decode(head)
  return { id, rows: outcome === 'rows' ? decodeStatePage(body) : undefined }
}

/** A damaged replica that rows cannot repair sends its log's id to its leader once a second. */
export const SNAPSHOT_REQUEST = frameOf(FRAME.snapshotRequest, integer)
