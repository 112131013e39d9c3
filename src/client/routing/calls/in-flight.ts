import { TransientMap } from '../../../base/platform/transient-map.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { Call, Fetch, SentRequest } from './call.ts'

export class InFlightRequests {
  readonly #byId = new TransientMap<number, SentRequest>()
  readonly #counts = new Map<NodeId, number>()
  #lastId = 0

  /** Ids increase across all links, so that nodes can detect duplicates. */
  newId(): number {
    return ++this.#lastId
  }

  add(owner: Call | Fetch, node: NodeId, link: NodeId, now: number): SentRequest {
    const sent: SentRequest = { id: this.newId(), node, link, owner, sentAt: now }
    this.#byId.set(sent.id, sent)
    this.#counts.set(node, this.countFor(node) + 1)
    return sent
  }

  countFor(node: NodeId): number {
    return this.#counts.get(node) ?? 0
  }

  take(link: NodeId, id: number): SentRequest | undefined {
    const sent = this.#byId.get(id)
    if (sent === undefined || sent.link !== link) return undefined
    this.forget(sent)
    return sent
  }

  takeAll(link: NodeId): SentRequest[] {
    const lost = this.#byId.values().filter((sent) => sent.link === link)
    for (const sent of lost) this.forget(sent)
    return lost
  }

  /** A later reply to the request is ignored. */
  forget(sent: SentRequest): void {
    if (this.#byId.delete(sent.id)) this.#counts.set(sent.node, this.countFor(sent.node) - 1)
  }
}
