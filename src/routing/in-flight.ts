import type { NodeId } from '../protocol/ids.ts'
import type { Request } from '../protocol/request.ts'
import type { Call, Fetch, SentRequest } from './call.ts'
import type { ClientEffect } from './types.ts'

/** What this step does to the outside, and which requests are without an answer. */
export class InFlightRequests {
  #effects: ClientEffect[] = []
  #lastId = 0
  readonly #pending = new Map<number, SentRequest>()
  /** How many of them each node owes; none: no entry, or 0. */
  readonly #owed = new Map<NodeId, number>()

  emit(effect: ClientEffect): void {
    this.#effects.push(effect)
  }

  /** All effects since the last call, in order. */
  drain(): readonly ClientEffect[] {
    const effects = this.#effects
    this.#effects = []
    return effects
  }

  /** For a request that somebody else sends on the same links. */
  newId(): number {
    return ++this.#lastId
  }

  /** Ids rise for ever, over all links: a receiver can tell a repetition. */
  send(
    to: { readonly node: NodeId; readonly link: NodeId; readonly now: number },
    request: Omit<Request, 'id'>,
    purpose: Call | Fetch
  ): SentRequest {
    const { node, link, now: sentAt } = to
    const pending: SentRequest = { id: ++this.#lastId, node, link, owner: purpose, sentAt }
    this.#pending.set(pending.id, pending)
    this.#owed.set(node, this.countFor(node) + 1)
    this.emit({ type: 'send', node, link, request: { id: pending.id, ...request } })
    return pending
  }

  /** Requests that `node` has not answered and is expected to. */
  countFor(node: NodeId): number {
    return this.#owed.get(node) ?? 0
  }

  /** The request answered by `link`; undefined when nobody waits for that answer. */
  take(link: NodeId, id: number): SentRequest | undefined {
    const pending = this.#pending.get(id)
    if (pending === undefined || pending.link !== link) return undefined
    this.forget(pending)
    return pending
  }

  /** Its answer will be passed over. */
  forget(pending: SentRequest): void {
    if (!this.#pending.delete(pending.id)) return
    this.#owed.set(pending.node, this.countFor(pending.node) - 1)
  }

  /** Tells the node, too. */
  cancel(pending: SentRequest): void {
    this.forget(pending)
    this.emit({ type: 'cancel', link: pending.link, id: pending.id })
  }

  /** All that `link` will bring no answer to any more, oldest first. */
  takeAll(link: NodeId): SentRequest[] {
    const lost: SentRequest[] = []
    for (const pending of this.#pending.values()) if (pending.link === link) lost.push(pending)
    for (const pending of lost) this.forget(pending)
    return lost
  }
}
