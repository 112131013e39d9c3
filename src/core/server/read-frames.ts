import { FRAME, type Frame } from '../../base/protocol/frame.ts'
import type { NodeId } from '../../base/protocol/ids.ts'
import {
  decodeCloseRequest,
  decodeConfirm,
  decodeConfirmReply,
  decodeIndexQuery,
  decodeIndexReply,
  decodeStalenessQuery,
  decodeStalenessReply,
  encodeConfirmReply,
  encodeIndexReply
} from '../../base/protocol/node-messages.ts'
import type { Relays } from './cluster/relays.ts'
import type { ReplicaServices } from './data/replica-services.ts'

interface ReadFrameDeps {
  readonly services: ReplicaServices
  readonly relays: Relays
}

/**
 * Handles the frames by which replicas learn that their state is current. A reply with another
 * nonce is from before this node restarted, and is ignored.
 */
export function onReadFrame(
  { services: { host, staleness }, relays }: ReadFrameDeps,
  bootNonce: number,
  peer: NodeId,
  { kind, head }: Frame
): void {
  switch (kind) {
    case FRAME.confirm: {
      const { nonce, round, groups } = decodeConfirm(head)
      const failed = groups.filter((query) => !host.confirmLeader(query)).map(({ group }) => group)
      relays.send(peer, encodeConfirmReply({ nonce, round, failed }))
      return
    }
    case FRAME.confirmReply: {
      const { nonce, round, failed } = decodeConfirmReply(head)
      if (nonce === bootNonce) host.onConfirmReply(peer, round, failed)
      return
    }
    case FRAME.indexQuery: {
      const query = decodeIndexQuery(head)
      const { nonce, id } = query
      host.indexQueries.answer(query, (index) => {
        relays.send(peer, encodeIndexReply({ nonce, id, index }))
      })
      return
    }
    case FRAME.indexReply: {
      const { nonce, id, index } = decodeIndexReply(head)
      if (nonce === bootNonce) host.indexQueries.onReply(id, index)
      return
    }
    case FRAME.closeRequest: {
      const { group, stamp } = decodeCloseRequest(head)
      const replica = host.get(group)
      if (replica !== undefined) host.closer.onRequest(replica, stamp)
      return
    }
    case FRAME.staleness:
      staleness.onQuery(peer, decodeStalenessQuery(head))
      return
    case FRAME.stalenessReply: {
      const progress = decodeStalenessReply(head)
      if (progress.nonce === bootNonce) staleness.onReport(progress)
    }
  }
}
