import { probe } from '../../../base/platform/code-probe.ts'
import type { Request } from '../../../base/protocol/links/request.ts'
import type { Replica } from '../../replication/replica.ts'

/**
 * The kinds of request that are held during a leadership transfer. Admission control bounds how
 * many there can be.
 */
const HELD_KINDS: ReadonlySet<Request['kind']> = new Set([
  'mutate',
  'get',
  'get-many',
  'log-read',
  'scan',
  'evaluate'
])

/**
 * Holds requests while a replica transfers its leadership or replaces a leader that has exited,
 * until it can name the new leader. If they were rejected at once, callers would try all replicas
 * in vain and then back off.
 */
export class TransferWaits<T extends { readonly request: Request }> {
  readonly #serve: (active: T) => void
  readonly #held = new Map<Replica, T[]>()

  constructor(serve: (active: T) => void) {
    this.#serve = serve
  }

  /** Returns true if the request will be passed to `serve` later. */
  hold(replica: Replica, active: T): boolean {
    if (!replica.awaitsNewLeader) return false
    const { kind, consistency } = active.request
    if (!HELD_KINDS.has(kind) || consistency !== 'strong') return false
    probe('server: a request waits for a leadership transfer')
    this.#held.getOrInsert(replica, []).push(active)
    return true
  }

  /** Call it at the end of each turn. Returns whether it served any request. */
  release(): boolean {
    if (this.#held.size === 0) return false
    const ended = [...this.#held].filter(([replica]) => !replica.awaitsNewLeader)
    for (const [replica, held] of ended) {
      this.#held.delete(replica)
      for (const active of held) this.#serve(active)
    }
    return ended.length > 0
  }
}
