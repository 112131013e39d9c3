import type { Reply } from './request.ts'

/** Tells apart rejections that have the same code. */
export type RejectionReason =
  /** The node as a whole has too much work. */
  | 'node-overloaded'
  /** One partition cannot take the request now. The node's other partitions are not affected. */
  | 'partition-overloaded'
  /** The session of a blocked Redis command has expired. The router does not own that session. */
  | 'session-expired'

/**
 * The applied index for an `overloaded` that concerns only its own request. Clients take it for
 * `partition-overloaded`, so they do not hold back other calls, such as renewals and releases.
 */
export const ONLY_THIS_REQUEST = 1

/**
 * Returns undefined if the code says everything. A reply has no field for the reason. Instead, a
 * rejection has an applied index only if the state of a partition caused it.
 */
export function rejectionReasonOf(
  reply: Pick<Reply, 'code' | 'applied'>
): RejectionReason | undefined {
  const isFromPartition = reply.applied > 0
  if (reply.code === 'overloaded')
    return isFromPartition ? 'partition-overloaded' : 'node-overloaded'
  return reply.code === 'unavailable' && isFromPartition ? 'session-expired' : undefined
}
