import { TransientMap } from '../../../base/platform/transient-map.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { Call, Fetch, GroupRoute, Room, SentRequest, Share } from './call.ts'
import { LARGE_COST, weightOf } from './cost.ts'

/** What an idle node admits. It would only refuse more. */
const WEIGHT_MAX = 1_024
/** A group may always use this part of that, so that a stalled group cannot stop the others. */
const GUARANTEED_SHARE = 1 / 64

/**
 * The unanswered requests. Those of calls with `queues` are limited for each node, because one
 * operation can make thousands of calls, and scans, locks and Redis commands pass no window.
 */
export class InFlightRequests {
  readonly #byId = new TransientMap<number, SentRequest>()
  readonly #counts = new Map<NodeId, number>()
  readonly #rooms = {
    small: new Map<NodeId, Room>(),
    large: new Map<NodeId, Room>(),
    scans: new Map<NodeId, Room>()
  }
  readonly #crowded = new Set<Share>()
  readonly #weightMax: number
  /** Of all rooms. */
  #weight = 0
  #lastId = 0

  constructor(weightMax = WEIGHT_MAX) {
    this.#weightMax = weightMax
  }

  get isHolding(): boolean {
    return this.#crowded.size > 0
  }

  /** Ids increase across all links, so that nodes can detect duplicates. */
  newId(): number {
    return ++this.#lastId
  }

  add(owner: Call | Fetch, node: NodeId, link: NodeId, now: number): SentRequest {
    const isCall = owner.type !== 'fetch'
    const share = isCall ? this.#shareOf(owner, node) : undefined
    const weight = isCall && share ? weightOfCall(owner) : 0
    const sent: SentRequest = { id: this.newId(), node, link, owner, sentAt: now, share, weight }
    this.#byId.set(sent.id, sent)
    this.#count(sent, 1)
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

  onAnswer({ share }: SentRequest, now: number): void {
    if (share !== undefined) share.answeredAt = share.room.answeredAt = now
  }

  takeAll(link: NodeId): SentRequest[] {
    const lost = this.#byId.values().filter((sent) => sent.link === link)
    for (const sent of lost) this.forget(sent)
    return lost
  }

  /** A later reply to the request is ignored. */
  forget(sent: SentRequest): void {
    if (this.#byId.delete(sent.id)) this.#count(sent, -1)
  }

  /** Holds the call back if the node has no room for it, and returns whether it has done so. */
  hold(call: Call, node: NodeId, now: number): boolean {
    if (this.#weight < this.#weightMax) return false
    const share = this.#shareOf(call, node)
    if (share === undefined || this.#hasRoom(share)) return false
    call.hold = { share, since: now }
    share.held.push(call)
    this.#crowded.add(share)
    return true
  }

  /**
   * Passes on held calls, oldest first, while they have room, with the time of its latest reply.
   * Some of them may have ended.
   */
  release(send: (call: Call, answeredAt: number) => void): void {
    for (const share of this.#crowded) {
      while (this.#hasRoom(share) && share.next < share.held.length)
        send(share.held[share.next++] as Call, share.room.answeredAt)
      if (share.next < share.held.length / 2) continue
      share.held = share.held.slice(share.next)
      share.next = 0
      if (share.held.length === 0) this.#crowded.delete(share)
    }
  }

  #hasRoom({ room, weight }: Share): boolean {
    return room.weight < this.#weightMax || weight < GUARANTEED_SHARE * this.#weightMax
  }

  #count({ node, share, weight }: SentRequest, sign: 1 | -1): void {
    this.#counts.set(node, this.countFor(node) + sign)
    if (share === undefined) return
    share.weight += sign * weight
    share.room.weight += sign * weight
    this.#weight += sign * weight
  }

  #shareOf({ options, rule, cost, route }: Call, node: NodeId): Share | undefined {
    if (!options.queues || options.isUrgent) return undefined
    const { small, large, scans } = this.#rooms
    const rooms = rule.isScan ? scans : cost < LARGE_COST ? small : large
    let room = rooms.get(node)
    if (room === undefined) {
      room = { weight: 0, answeredAt: 0, shares: [] }
      rooms.set(node, room)
    }
    const { group } = route as GroupRoute
    room.shares[group] ??= { room, weight: 0, answeredAt: 0, held: [], next: 0 }
    return room.shares[group]
  }
}

/** The steps of a commit, and the polls and renewals of a lock, take room at the nodes too. */
const weightOfCall = ({ cost, operation: { kind } }: Call): number =>
  weightOf(cost) + (kind === 'transact' || kind === 'mutate-lock' ? 1 : 0)
