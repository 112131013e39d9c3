import { errorReply, type Reply } from '../../../../client/redis/reply.ts'
import type { Client } from '../client.ts'
import type { Queries } from './definition.ts'

// A blocked command may be receiving an element when it is unblocked. Finding that out can take
// longer than a query may, so the sender of `CLIENT UNBLOCK` polls for the result.

export const UNBLOCKINGS_MAX = 16_384
const WAIT_MS_MAX = 10_000
const POLL_MS_MAX = 100
const UNBLOCKED = errorReply('UNBLOCKED client unblocked via CLIENT UNBLOCK')
const UNDECIDED = errorReply(
  'ERR unknown_outcome: the blocked command did not end in time. It may still get an element'
)

export const UNBLOCK_QUERIES: Queries = {
  unblock: ({ clients, unblockings }, [id = '', reason, senderId = '']) => {
    const result: { count: number | null } = { count: null }
    const onEnded = (wasUnblocked: boolean): void => {
      result.count = Number(wasUnblocked)
    }
    const reply = reason === 'error' ? UNBLOCKED : undefined
    if (!clients.get(Number(id))?.session.unblock(reply, onEnded)) return []
    unblockings.set(`${senderId} ${id}`, result)
    return [result.count]
  },
  'unblock-result': ({ unblockings }, [id, senderId]) => {
    const result = unblockings.get(`${senderId} ${id}`)
    return result === undefined ? [] : [result.count]
  }
}

export async function unblock(sender: Client, id: string, reason: string): Promise<Reply> {
  const { server } = sender
  const [first = 0] = await server.executor.queryNodes(['unblock', id, reason, `${sender.id}`])
  if (first !== null) return first
  const deadline = server.clock.monotonic() + WAIT_MS_MAX
  for (let ms = 1; server.clock.monotonic() < deadline; ms = Math.min(POLL_MS_MAX, 2 * ms)) {
    await new Promise<void>((resolve) => server.timers.after(ms, resolve))
    const [count] = await server.executor.queryNodes(['unblock-result', id, `${sender.id}`])
    if (typeof count === 'number') return count
  }
  return UNDECIDED
}
