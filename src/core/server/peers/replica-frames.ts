import { asBytes, asTuple } from '../../../base/protocol/encoding/msgpack.ts'
import { FRAME_HEAD_BYTES_MAX } from '../../../base/protocol/limits.ts'
import {
  CLOSE_REQUEST,
  CONFIRM,
  CONFIRM_REPLY,
  DIGESTS,
  decodeSnapshotChunk,
  INDEX_QUERIES,
  INDEX_REPLIES,
  REMOVAL_QUERIES,
  REMOVAL_REPLIES,
  SNAPSHOT_ORDER,
  SNAPSHOT_REPLY
} from '../../../base/protocol/links/node-messages.ts'
import { decodeEntryReply, ENTRY_QUERY } from '../../integrity/lost-records/entry-frames.ts'
import { decodeRowQuery, decodeRowReply, SNAPSHOT_REQUEST } from '../../integrity/repair-frames.ts'
import type { LocalReplicas } from '../../local-replicas/local-replicas.ts'
import type { ReplicaServices } from '../../local-replicas/replica-services.ts'
import type { Mesh } from '../../mesh/mesh.ts'
import { decodeGroupMessages } from '../../raft/codec.ts'
import type { Entry } from '../../raft/types.ts'
import type { FrameHandlers } from '../../runtime/part.ts'
import { checkEntry } from '../../state/log/log-entry.ts'

interface ReplicaFramesDeps extends Mesh {
  readonly bootNonce: number
  readonly localReplicas: LocalReplicas
  readonly services: ReplicaServices
}

/** Decodes the frames that replicas exchange, and passes them to the replicas of this node. */
export function replicaFrames(node: ReplicaFramesDeps): FrameHandlers {
  const { nodeReplicas, consistencyCheck, entryExchange, incoming, repairs, snapshots } =
    node.services
  const { localReplicas } = node
  return {
    raft(peer, { head, body }) {
      const [, batch] = asTuple(head, 2)
      const messages = decodeGroupMessages(asBytes(batch, FRAME_HEAD_BYTES_MAX), body)
      for (const { message } of messages) {
        if (message.type === 'append') checkEntries(message.entries, node.versions.own)
      }
      for (const { group, message } of messages) nodeReplicas.getLog(group)?.receive(peer, message)
    },
    ...readFrames(node),
    snapshot: (peer, { head, body }) => incoming.chunk(peer, decodeSnapshotChunk(head, body)),
    snapshotReply: (_, { head }) => snapshots.reply(SNAPSHOT_REPLY.decode(head)),
    snapshotOrder: (peer, { head }) => snapshots.onOrder(peer, SNAPSHOT_ORDER.decode(head)),
    digests: (peer, { head }) => consistencyCheck.onDigests(peer, DIGESTS.decode(head)),
    rowQuery: (peer, frame) => repairs.exchange.onQuery(peer, decodeRowQuery(frame)),
    rowReply: (peer, frame) => repairs.exchange.onReply(peer, decodeRowReply(frame)),
    snapshotRequest: (peer, { head }) =>
      repairs.onSnapshotRequest(peer, SNAPSHOT_REQUEST.decode(head)),
    entryQuery: (peer, { head }) => entryExchange.onQuery(peer, ENTRY_QUERY.decode(head)),
    entryReply(_, frame) {
      const reply = decodeEntryReply(frame)
      checkEntries(reply.entries, node.versions.own)
      entryExchange.onReply(reply)
    },
    removalQuery: (peer, { head }) =>
      localReplicas.onRemovalQueries(peer, REMOVAL_QUERIES.decode(head)),
    removalReply(_, { head }) {
      for (const reply of REMOVAL_REPLIES.decode(head)) localReplicas.onRemovalConfirmed(reply)
    }
  }
}

/**
 * The frames by which replicas learn that their state is current. A reply with another nonce is
 * from before this node restarted, and is ignored.
 */
function readFrames({ services, relays, bootNonce }: ReplicaFramesDeps): FrameHandlers {
  const { nodeReplicas } = services
  return {
    confirm(peer, { head }) {
      const { nonce, round, groups } = CONFIRM.decode(head)
      const failed = groups
        .filter((query) => !nodeReplicas.confirmLeader(query))
        .map(({ group }) => group)
      relays.send(peer, CONFIRM_REPLY.encode({ nonce, round, groups: failed }))
    },
    confirmReply(peer, { head }) {
      const { nonce, round, groups: failed } = CONFIRM_REPLY.decode(head)
      if (nonce === bootNonce) nodeReplicas.onConfirmReply(peer, round, failed)
    },
    indexQuery(peer, { head }) {
      for (const query of INDEX_QUERIES.decode(head)) nodeReplicas.indexQueries.onQuery(peer, query)
    },
    indexReply(_, { head }) {
      for (const { nonce, id, index } of INDEX_REPLIES.decode(head))
        if (nonce === bootNonce) nodeReplicas.indexQueries.onReply(id, index)
    },
    closeRequest(_, { head }) {
      const { group, stamp } = CLOSE_REQUEST.decode(head)
      const replica = nodeReplicas.get(group)
      if (replica !== undefined) nodeReplicas.closer.onRequest(replica, stamp)
    }
  }
}

/** Rejects unreadable entries on receipt; once committed, they would stop the replica. */
function checkEntries(entries: readonly Entry[], version: number): void {
  for (const { kind, data } of entries) if (kind === 'command') checkEntry(data, version)
}
