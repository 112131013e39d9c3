import type { Timers } from '../../../base/platform/clock.ts'
import { type Coroutine, runCoroutine, suspend } from '../../../base/platform/coroutine.ts'
import type { LogId, NodeId } from '../../../base/protocol/ids.ts'
import { SLOW_REPLY_MS } from '../../../base/protocol/timing.ts'
import type { Relays } from '../../mesh/links/relays.ts'
import type { ReplicaStorage } from '../../replication/maintenance/flusher.ts'
import { unlessDamaged } from '../../state/rows/damage.ts'
import { isMetaKey } from '../../state/rows/row-keys.ts'
import { encodeRowQuery, encodeRowReply, type RowQuery, type RowReply } from '../repair-frames.ts'
import { localPeer } from './peer.ts'

/** A node's time limit doubles whenever a reply comes too late, as on a thin link. */
const REPLY_MS_MAX = 64_000

export interface ExchangeDeps extends Pick<ReplicaStorage, 'nodeReplicas' | 'cache'> {
  readonly timers: Timers
  readonly relays: Pick<Relays, 'sendBulk' | 'isConnected'>
  readonly bootNonce: number
  /** Whether the local replica may be wrong although it matches its checksums. */
  readonly isDistrusted: (log: LogId) => boolean
}

/** Asks other nodes for their flushed rows, and answers them, also from damaged replicas. */
export class RowExchange {
  readonly #deps: ExchangeDeps
  readonly #pending = new Map<number, (rows: RowReply) => void>()
  readonly #replyMs = new Map<NodeId, number>()
  /** The nodes that owe the reply to a query that has timed out. */
  readonly #overdue = new Set<NodeId>()
  #lastId: number

  constructor(deps: ExchangeDeps) {
    this.#deps = deps
    this.#lastId = deps.bootNonce >>> 0
  }

  /** Also returns undefined if the node does not reply. */
  *ask(node: NodeId, query: RowQuery): Coroutine<RowReply> {
    const { relays, timers } = this.#deps
    const id = ++this.#lastId
    if (!relays.isConnected(node) || !relays.sendBulk(node, encodeRowQuery(id, query)))
      return undefined
    return yield* suspend<RowReply>((done) => {
      const end = (rows: RowReply): void => {
        cancel()
        this.#pending.delete(id)
        done(rows)
      }
      const cancel = timers.after(this.#replyMsOf(node), () => {
        this.#overdue.add(node)
        end(undefined)
      })
      this.#pending.set(id, end)
    })
  }

  onQuery(node: NodeId, query: RowQuery & { readonly id: number }): void {
    runCoroutine(this.#answer(node, query.id, query), () => this.#deps.nodeReplicas.isStopped)
  }

  onReply(node: NodeId, { id, rows }: { readonly id: number; readonly rows: RowReply }): void {
    const pending = this.#pending.get(id)
    if (pending !== undefined) pending(rows)
    else if (this.#overdue.delete(node))
      this.#replyMs.set(node, Math.min(2 * this.#replyMsOf(node), REPLY_MS_MAX))
  }

  #replyMsOf(node: NodeId): number {
    const slowdown = this.#deps.nodeReplicas.links.slowdownOf(node) ?? 1
    return Math.max(SLOW_REPLY_MS * slowdown, this.#replyMs.get(node) ?? 0)
  }

  *#answer(node: NodeId, id: number, { type, log, group, keys }: RowQuery): Coroutine {
    const { cache, relays, isDistrusted } = this.#deps
    const peer = localPeer(cache.flushedRows(group))
    // The asking node can verify every row but the meta row.
    const hidesMeta = type === 'values' && isDistrusted(log)
    const allowed = hidesMeta ? keys.filter((key) => !isMetaKey(key)) : keys
    relays.sendBulk(node, encodeRowReply(id, yield* unlessDamaged(peer(type, allowed))))
  }
}
