import { Malformed } from '../../../base/protocol/bytes.ts'
import { GROUPS_MAX } from '../../../base/protocol/cluster/map.ts'
import { asArray, asBytes, asInteger, asTuple } from '../../../base/protocol/encoding/msgpack.ts'
import type { LogId, ReplicaId } from '../../../base/protocol/ids.ts'
import { FRAME_HEAD_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { encodeFrame, FRAME, type Frame, type Parts } from '../../../base/protocol/links/frame.ts'
import { decodeGroupMessages, encodeGroupMessages } from '../../raft/codec.ts'
import type { Entry } from '../../raft/types.ts'
import { ANCHORS_MAX, type Anchor, type HoleQuery } from '../../storage/log/holes.ts'

/** The replicas are named, because a merge and a split can give a log's id to another log. */
interface Envelope {
  readonly log: LogId
  readonly sender: ReplicaId
  readonly receiver: ReplicaId
}

export type EntryQuery = Envelope & { readonly hole: HoleQuery }
export type EntryReply = Envelope & { readonly entries: readonly Entry[] }

export function encodeEntryQuery({ log, sender, receiver, hole }: EntryQuery): Parts {
  return encodeFrame([FRAME.entryQuery, log, sender, receiver, hole.from, hole.to, hole.anchors])
}

export function decodeEntryQuery({ head }: Frame): EntryQuery {
  const [, log, sender, receiver, from, to, list] = asTuple(head, 7)
  const anchors = asArray(list, ANCHORS_MAX).map((anchor): Anchor => {
    const [index, term] = asTuple(anchor, 2)
    return [asInteger(index), asInteger(term)]
  })
  return {
    log: asInteger(log, 0, GROUPS_MAX),
    sender: asInteger(sender, 1),
    receiver: asInteger(receiver, 1),
    hole: { from: asInteger(from), to: asInteger(to), anchors }
  }
}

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
