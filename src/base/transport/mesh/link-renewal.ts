import type { Stream } from '@libp2p/interface'
import { errorMessage } from '../../platform/errors.ts'
import type { Channel, PeerId } from '../transport.ts'
import type { Host } from './libp2p-host.ts'
import { type Hello, PeerConnection } from './link-handshake.ts'

/** The stream protocols of a connection that takes over an existing link. */
export const RENEWAL_PROTOCOL = {
  main: '/keymesh/node/1/main/renewal',
  bulk: '/keymesh/node/1/bulk/renewal',
  client: '/keymesh/client/1/renewal'
} as const

export interface RenewalBounds {
  readonly dialTimeoutMs: number
  /** The time limit from connecting until the peer's hello arrives. */
  readonly helloTimeoutMs: number
  /** How long a closing link may take to flush its queue. */
  readonly closeTimeoutMs: number
  /** How long frames that were sent before a renewal may take to arrive. */
  readonly drainTimeoutMs: number
  /**
   * A link moves to a new connection after this many Noise records in one direction. If that fails,
   * the link may last for 1.5 times as many records, which must be below RECORDS_MAX.
   */
  readonly renewAfterRecords: number
}

interface RenewalDeps {
  readonly host: Host
  readonly bounds: RenewalBounds
  readonly links: ReadonlyMap<PeerId, PeerConnection>
  /**
   * Encodes the handshake message for a renewal. It has the next `Greeting.number` and an empty
   * payload.
   */
  readonly greeting: () => Uint8Array
  readonly refuse: (next: PeerConnection) => void
  /** Returns false if the libp2p connection is already registered. */
  readonly register: (next: PeerConnection) => boolean
  readonly attach: (next: PeerConnection, stream: Stream, channel: Channel) => void
  readonly fail: (conn: PeerConnection, reason: string) => void
  readonly replace: (old: PeerConnection, next: PeerConnection) => void
  readonly onFrame: (conn: PeerConnection, frame: Uint8Array, channel: Channel) => void
  readonly close: (peer: PeerId, reason: string) => void
}

/** A link that cannot be renewed is closed after this long without traffic. */
const IDLE_MS = 20

/**
 * Moves a link to a new connection before its Noise nonces run out. The original dialler opens the
 * new connection and sends a greeting. After the reply, both sides send on the new connection and
 * half-close the old streams. Frames on the new connection are buffered until the old stream has
 * ended, so that none is lost or reordered.
 */
export class Renewals {
  readonly #deps: RenewalDeps
  /** Maps each new connection that awaits the peer's reply to the connection it will replace. */
  readonly #attempts = new Map<PeerConnection, PeerConnection>()

  constructor(deps: RenewalDeps) {
    this.#deps = deps
  }

  /** Schedules the renewal of an established link. */
  watch(link: PeerConnection): void {
    const { renewAfterRecords } = this.#deps.bounds
    if (link.dialAddress !== undefined) {
      link.records.setLimit(renewAfterRecords, () => void this.#renew(link))
    } else link.records.setLimit(renewAfterRecords * 1.25, () => this.#closeWhenIdle(link))
  }

  async #renew(old: PeerConnection): Promise<void> {
    const { host, bounds, register, fail } = this.#deps
    if (!this.#isCurrent(old) || old.dialAddress === undefined) return
    // Wait if the previous renewal has not finished. `onStreamEnd` then triggers a new attempt.
    if (old.previous !== undefined) return
    const suffix = `/p2p/${old.peer}`
    const address = old.dialAddress.endsWith(suffix) ? old.dialAddress : old.dialAddress + suffix
    let next: PeerConnection | undefined
    try {
      const connection = await host.connect(address, AbortSignal.timeout(bounds.dialTimeoutMs))
      const fresh = new PeerConnection(connection, old.dialAddress)
      fresh.isRenewal = true
      if (!register(fresh)) throw new Error('libp2p reused an existing connection')
      next = fresh
      this.#attempts.set(next, old)
      const signal = AbortSignal.timeout(bounds.helloTimeoutMs)
      const hasBulk = old.role === 'node' && old.bulk !== undefined
      const protocols = hasBulk
        ? [RENEWAL_PROTOCOL.main, RENEWAL_PROTOCOL.bulk]
        : [RENEWAL_PROTOCOL.client]
      const streams = await Promise.all(protocols.map((it) => connection.newStream(it, { signal })))
      if (next.isClosed || !this.#isCurrent(old)) throw new Error('the link has ended')
      for (const [i, stream] of streams.entries()) {
        this.#deps.attach(next, stream, i === 0 ? 'main' : 'bulk')
      }
      old.isRenewing = true
      next.main?.send([this.#deps.greeting()])
    } catch (error) {
      if (next === undefined) this.#retryLater(old)
      else fail(next, errorMessage(error))
    }
  }

  onFailed(next: PeerConnection): void {
    const old = this.#attempts.get(next)
    this.#attempts.delete(next)
    if (old === undefined || !this.#isCurrent(old)) return
    old.isRenewing = false
    // If the peer has already half-closed the old connection, the link cannot continue on it.
    if (old.drained.size > 0) this.#deps.fail(old, 'the connection failed during its renewal')
    else this.#retryLater(old)
  }

  /** The peer has accepted the renewal, and now sends on `next`. */
  onAccepted(next: PeerConnection): void {
    const old = this.#attempts.get(next)
    this.#attempts.delete(next)
    if (old === undefined || !this.#isCurrent(old)) {
      this.#deps.fail(next, 'the link has ended')
    } else this.#takeOver(old, next)
  }

  onRequest(next: PeerConnection, peerHello: Hello): void {
    const old = this.#deps.links.get(next.peer)
    const isValid =
      old !== undefined &&
      old.dialAddress === undefined &&
      old.previous === undefined &&
      old.role === next.role &&
      old.peerHello?.instance === peerHello.instance &&
      old.peerHello.number < peerHello.number
    if (!isValid) {
      this.#deps.refuse(next)
      return
    }
    next.main?.send([this.#deps.greeting()])
    this.#takeOver(old, next)
  }

  #takeOver(old: PeerConnection, next: PeerConnection): void {
    next.stopTimer()
    next.previous = old
    old.isRenewing = true
    old.isRetired = true
    this.#deps.replace(old, next)
    old.main?.retire()
    old.bulk?.retire()
    old.startTimer(this.#deps.bounds.drainTimeoutMs, () =>
      this.#deps.fail(old, 'the peer did not close the old connection after a renewal')
    )
    this.watch(next)
  }

  /** Called when the peer half-closes a stream. Returns false unless a renewal is in progress. */
  onRemoteEnd(old: PeerConnection, channel: Channel): boolean {
    if (!old.isRenewing || old.isClosed) return false
    old.drained.add(channel)
    const next = this.#deps.links.get(old.peer)
    if (next?.previous !== old) return true
    for (const frame of next.release(channel)) this.#deps.onFrame(next, frame, channel)
    next.resume(channel)
    return true
  }

  /** Called when both sides have finished sending on a stream of the old connection. */
  onStreamEnd(old: PeerConnection, channel: Channel): void {
    old.finished.add(channel)
    if (old.finished.size < (old.bulk === undefined ? 1 : 2)) return
    const next = this.#deps.links.get(old.peer)
    old.isClosed = true
    if (next?.previous === old) {
      next.previous = undefined
      this.watch(next)
    }
    const { closeTimeoutMs, drainTimeoutMs } = this.#deps.bounds
    // The peer may not have read the last frames yet, and closing the connection can discard them.
    old.startTimer(drainTimeoutMs, () => void old.close(closeTimeoutMs))
  }

  #isCurrent(link: PeerConnection): boolean {
    return !link.isClosed && this.#deps.links.get(link.peer) === link
  }

  /** Retries the renewal after more traffic, or closes the link if too few nonces remain. */
  #retryLater(old: PeerConnection): void {
    const { records } = old
    if (!this.#isCurrent(old)) return
    const { renewAfterRecords } = this.#deps.bounds
    if (records.highest > renewAfterRecords * 1.25) this.#closeWhenIdle(old)
    else records.setLimit(records.highest + renewAfterRecords / 64, () => void this.#renew(old))
  }

  #closeWhenIdle(link: PeerConnection): void {
    const { records, peer } = link
    let before = -1
    const poll = (): void => {
      if (!this.#isCurrent(link)) return
      const isExhausted = records.highest >= this.#deps.bounds.renewAfterRecords * 1.5
      if (isExhausted || records.total === before) {
        this.#deps.close(peer, 'the connection is running out of nonces')
        return
      }
      before = records.total
      link.startTimer(IDLE_MS, poll)
    }
    poll()
  }
}
