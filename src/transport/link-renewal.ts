import type { Stream } from '@libp2p/interface'
import { dialFailureOf } from './libp2p-errors.ts'
import type { Host } from './libp2p-host.ts'
import { Conversation, type Hello } from './link-handshake.ts'
import type { Channel, PeerId } from './transport.ts'

/** Streams of a connection that takes over the link of another one. */
export const RENEWAL = {
  main: '/keymesh/node/1/main/renewal',
  bulk: '/keymesh/node/1/bulk/renewal',
  client: '/keymesh/client/1/renewal'
} as const

export interface RenewalBounds {
  readonly dialTimeoutMs: number
  readonly helloTimeoutMs: number
  readonly closeTimeoutMs: number
  /**
   * Records in one direction after which a link moves to a new connection. Half as many again must
   * be left: a peer that cannot take part, or is away, is given until then.
   */
  readonly renewAfterRecords: number
}

export interface RenewalDeps {
  readonly host: Host
  readonly bounds: RenewalBounds
  readonly links: ReadonlyMap<PeerId, Conversation>
  /** Our greeting, with a number of its own and nothing else to say. */
  readonly greeting: () => Uint8Array
  readonly refuse: (next: Conversation) => void
  /** False: its connection is in use already. */
  readonly met: (next: Conversation) => boolean
  readonly attach: (next: Conversation, stream: Stream, channel: Channel) => void
  readonly lost: (conversation: Conversation, reason: string) => void
  /** `next` carries the link of `old` from now on. */
  readonly replace: (old: Conversation, next: Conversation) => void
  readonly received: (conversation: Conversation, frame: Uint8Array, channel: Channel) => void
  readonly close: (peer: PeerId, reason: string) => void
}

/** How long frames that were sent before a renewal may take to arrive. */
const DRAIN_MS = 60_000
/** Nothing went either way for so long: a moment to end a link that cannot be renewed. */
const QUIET_MS = 20

/**
 * Keeps links up for longer than noise can number records on one connection. The side that dialled
 * opens a second connection and greets by it; from the answer on both send there, and end the
 * streams of the first one after their last frame. What comes by the new connection waits for that
 * end, so frames keep their order and none is lost: nobody above notices.
 *
 * A peer that does not know these streams (0.1.0 before renewals) refuses them. Its link ends in
 * order at a quiet moment, and is dialled again.
 */
export class Renewals {
  readonly #deps: RenewalDeps
  /** Which link each new connection of ours is for, until it is answered. */
  readonly #attempts = new Map<Conversation, Conversation>()

  constructor(deps: RenewalDeps) {
    this.#deps = deps
  }

  /** `link` stands from now on. */
  watch(link: Conversation): void {
    const { renewAfterRecords } = this.#deps.bounds
    if (link.dialled !== undefined) {
      link.records?.whenOver(renewAfterRecords, () => void this.#renew(link))
    } else link.records?.whenOver(renewAfterRecords * 1.25, () => this.#endWhenQuiet(link))
  }

  async #renew(old: Conversation): Promise<void> {
    const { host, bounds, met, lost } = this.#deps
    if (!this.#stands(old) || old.dialled === undefined) return
    // `ended` watches it again.
    if (old.previous !== undefined) return
    const suffix = `/p2p/${old.peer}`
    const address = old.dialled.endsWith(suffix) ? old.dialled : old.dialled + suffix
    let next: Conversation | undefined
    try {
      const connection = await host.connect(address, AbortSignal.timeout(bounds.dialTimeoutMs))
      const fresh = new Conversation(connection, old.dialled)
      fresh.renewal = true
      if (!met(fresh)) throw new Error('libp2p has joined two dials')
      next = fresh
      this.#attempts.set(next, old)
      const signal = AbortSignal.timeout(bounds.helloTimeoutMs)
      const names = old.role === 'node' && old.bulk !== undefined
      const protocols = names ? [RENEWAL.main, RENEWAL.bulk] : [RENEWAL.client]
      const streams = await Promise.all(protocols.map((it) => connection.newStream(it, { signal })))
      if (next.over || !this.#stands(old)) throw new Error('the link has ended')
      for (const [i, stream] of streams.entries()) {
        this.#deps.attach(next, stream, i === 0 ? 'main' : 'bulk')
      }
      old.renewing = true
      next.main?.send([this.#deps.greeting()])
    } catch (error) {
      const isUnknown = dialFailureOf(error) === 'incompatible'
      if (isUnknown) this.#endWhenQuiet(old)
      if (next === undefined) this.#again(old)
      else lost(next, error instanceof Error ? error.message : String(error))
    }
  }

  /** A new connection of ours brought no renewal. */
  failed(next: Conversation): void {
    const old = this.#attempts.get(next)
    this.#attempts.delete(next)
    if (old === undefined || !this.#stands(old)) return
    old.renewing = false
    // The peer had moved already, and listens to the old connection no more.
    if (old.drained.size > 0) this.#deps.lost(old, 'the renewal of the connection broke')
    else this.#again(old)
  }

  /** The peer agrees: it sends by `next` from now on. */
  answered(next: Conversation): void {
    const old = this.#attempts.get(next)
    this.#attempts.delete(next)
    if (old === undefined || !this.#stands(old)) {
      this.#deps.lost(next, 'the link has ended')
    } else this.#takeOver(old, next)
  }

  /** A peer that dialled us greets to renew its link. */
  consider(next: Conversation, theirs: Hello): void {
    const old = this.#deps.links.get(next.peer)
    const fits =
      old !== undefined &&
      old.dialled === undefined &&
      old.previous === undefined &&
      old.role === next.role &&
      old.theirs?.instance === theirs.instance &&
      old.theirs.number < theirs.number
    if (!fits) {
      this.#deps.refuse(next)
      return
    }
    next.main?.send([this.#deps.greeting()])
    this.#takeOver(old, next)
  }

  #takeOver(old: Conversation, next: Conversation): void {
    next.settled()
    next.previous = old
    old.renewing = true
    old.retired = true
    this.#deps.replace(old, next)
    old.main?.retire()
    old.bulk?.retire()
    old.expect(DRAIN_MS, () => this.#deps.lost(old, 'the end of the old connection never came'))
    this.watch(next)
  }

  /** The peer has sent its last frame on a stream. False: for another reason than a renewal. */
  drained(old: Conversation, channel: Channel): boolean {
    if (!old.renewing || old.over) return false
    old.drained.add(channel)
    const next = this.#deps.links.get(old.peer)
    if (next?.previous !== old) return true
    for (const frame of next.release(channel)) this.#deps.received(next, frame, channel)
    next.resume(channel)
    return true
  }

  /** Both sides have ended a stream of `old`, after its last frame. */
  ended(old: Conversation, channel: Channel): void {
    old.finished.add(channel)
    if (old.finished.size < (old.bulk === undefined ? 1 : 2)) return
    const next = this.#deps.links.get(old.peer)
    old.over = true
    if (next?.previous === old) {
      next.previous = undefined
      this.watch(next)
    }
    const { closeTimeoutMs } = this.#deps.bounds
    // The peer may still have to read the end of its streams.
    old.expect(closeTimeoutMs, () => void old.leave(closeTimeoutMs))
  }

  #stands(link: Conversation): boolean {
    return !link.over && this.#deps.links.get(link.peer) === link
  }

  /** Tries again after some more records. */
  #again(old: Conversation): void {
    const { records } = old
    if (records === undefined || !this.#stands(old)) return
    const { renewAfterRecords } = this.#deps.bounds
    if (records.most > renewAfterRecords * 1.25) this.#endWhenQuiet(old)
    else records.whenOver(records.most + renewAfterRecords / 64, () => void this.#renew(old))
  }

  #endWhenQuiet(link: Conversation): void {
    const { records, peer } = link
    if (records === undefined) return
    let before = -1
    const look = (): void => {
      if (!this.#stands(link)) return
      const isLast = records.most >= this.#deps.bounds.renewAfterRecords * 1.5
      if (isLast || records.all === before) {
        this.#deps.close(peer, 'the connection has carried all it may')
        return
      }
      before = records.all
      link.expect(QUIET_MS, look)
    }
    look()
  }
}
