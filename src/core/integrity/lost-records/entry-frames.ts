import { Malformed } from '../../../base/protocol/bytes.ts'
import { GROUPS_MAX } from '../../../base/protocol/cluster/map.ts'
import {
  arrayOf,
  fields,
  frameOf,
  integer,
  integerIn,
  integerPair,
  tuple
} from '../../../base/protocol/encoding/head.ts'
import { asBytes, asTuple } from '../../../base/protocol/encoding/msgpack.ts'
import { FRAME_HEAD_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { encodeFrame, FRAME, type Frame, type Parts } from '../../../base/protocol/links/frame.ts'
import { decodeGroupMessages, encodeGroupMessages } from '../../raft/codec.ts'
import type { Entry } from '../../raft/types.ts'
import { ANCHORS_MAX } from '../../storage/log/holes.ts'

const ENVELOPE = {
  log: integerIn(0, GROUPS_MAX),
  // The replicas are named, because a merge and a split can give a log's id to another log.
  sender: integerIn(1),
  receiver: integerIn(1)
}

const HOLE = fields({
  from: integer,
  to: integer,
  anchors: arrayOf(ANCHORS_MAX, tuple(integerPair))
})

export const ENTRY_QUERY = frameOf(FRAME.entryQuery, fields({ ...ENVELOPE, hole: HOLE }))

export type EntryQuery = ReturnType<typeof ENTRY_QUERY.decode>
export type EntryReply = Omit<EntryQuery, 'hole'> & { readonly entries: readonly Entry[] }

/** The entries, of which there must be one, have the encoding of a Raft append. */
export function encodeEntryReply({ log, sender, receiver, entries }: EntryReply): Parts {
  const previous = { previousIndex: (entries[0] as Entry).index - 1, previousTerm: 0 }
  const envelope = { from: sender, to: receiver, term: (entries.at(-1) as Entry).term }
  const message = { type: 'append', ...envelope, ...previous, commit: 0, entries } as const
  const { head, bodies } = encodeGroupMessages([{ group: log, message }])
  return encodeFrame([FRAME.entryReply, head], bodies)
}

export function decodeEntryReply({ head, body }: Frame): EntryReply {
  const [first] = decodeGroupMessages(asBytes(asTuple(head, 2)[1], FRAME_HEAD_BYTES_MAX), body)
  if (first?.message.type !== 'append') throw new Malformed('the reply has no entries')
  const { from, to, entries } = first.message
  return { log: first.group, sender: from, receiver: to, entries }
}
