import { isArrayReply, isTagged, type Reply } from '../../../src/client/redis/reply.ts'

/** A reply as a RESP2 client sees it. An error is its text after a minus sign. */
export type PlainReply = string | number | null | readonly PlainReply[]

export function plainReply(reply: Reply): PlainReply {
  if (isArrayReply(reply)) return reply.map(plainReply)
  if (!isTagged(reply)) return typeof reply === 'bigint' ? Number(reply) : reply
  if ('text' in reply) return reply.kind === 'error' ? `-${reply.text}` : reply.text
  if ('items' in reply) return plainReply(reply.items)
  return 'value' in reply ? `${reply.value}` : null
}
