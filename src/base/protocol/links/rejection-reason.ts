import type { Reply } from './request.ts'

/** Tells apart rejections that have the same code. */
export type RejectionReason =
  /** The node as a whole has too much work. */
  | 'node-overloaded'
  /** One partition cannot take the request now. The node's other partitions are not affected. */
  | 'partition-overloaded'
  /** The session of a blocked Redis command has expired. The router does not own that session. */
  | 'session-expired'
  /** The partition belongs to a standby. */
  | 'sealed'

/** The `waitMs` of a sealed partition. No other `unavailable` without an applied index has one. */
export const SEALED_RETRY_MS = 100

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
  reply: Pick<Reply, 'code' | 'applied'> & Partial<Pick<Reply, 'waitMs'>>
): RejectionReason | undefined {
  const isFromPartition = reply.applied > 0
  if (reply.code === 'overloaded')
    return isFromPartition ? 'partition-overloaded' : 'node-overloaded'
  if (reply.code === 'unavailable' && !isFromPartition && reply.waitMs) return 'sealed'
  return reply.code === 'unavailable' && isFromPartition ? 'session-expired' : undefined
}
