import { assert, panic } from '../../base/platform/assert.ts'
import type { Cancel } from '../../base/platform/clock.ts'
import { OWN_BUFFER_BYTES_MIN } from '../../base/platform/large-buffers.ts'
import { concatBytes, NO_BYTES } from '../../base/protocol/bytes.ts'
import { FRAME_BYTES_MAX } from '../../base/protocol/limits.ts'
import {
  type Channel,
  type DialFailure,
  HANDSHAKE_GAP_MS,
  type Link,
  type PeerId,
  QUEUE_FULL,
  RECEIVING_BYTES_MIN,
  type Transport,
  type TransportHandlers
} from '../../base/transport/transport.ts'
import { type End, type Endpoint, type LinkNetwork, SimulatedLink } from './network-link.ts'
import type { Process } from './simulator.ts'

interface Network extends LinkNetwork {
  readonly sent: { frames: number; bytes: number }
  readonly malformed: string[]
  find(address: string): SimulatedEndpoint | undefined
  isPartitioned(a: PeerId, b: PeerId): boolean
  onKilled(process: Process): void
}

interface PendingDial {
  readonly address: string
  /** Set when the other side has answered. */
  peer: PeerId | undefined
  helloSent: boolean
  over: boolean
  readonly timer: Cancel
}

interface OpenLink {
  readonly link: SimulatedLink
  readonly end: End
}

/**
 * The transport of a simulated process. Follows the dialling rules of base/transport/mesh/links.ts.
 */
export class SimulatedEndpoint implements Transport, Endpoint {
  readonly self: PeerId
  readonly process: Process
  readonly #network: Network
  readonly role: Link['role']
  /** Multiaddrs without /p2p. A client has none. */
  readonly listenAddresses: string[]
  onDeliver: ((frame: Uint8Array) => void) | undefined
  #handlers: TransportHandlers | undefined
  #stopped = false
  readonly #links = new Map<PeerId, OpenLink>()
  readonly #attempts = new Map<string, PendingDial>()
  /** When each dial of or to this endpoint got its connection. Only the hellos follow that. */
  readonly #connectedAt = new Map<PendingDial, number>()

  constructor(
    network: Network,
    process: Process,
    identity: { readonly peer: PeerId; readonly role: Link['role']; readonly address: string }
  ) {
    this.#network = network
    this.process = process
    this.self = identity.peer
    this.role = identity.role
    this.listenAddresses = identity.address === '' ? [] : [identity.address]
  }

  addresses(): readonly string[] {
    return this.listenAddresses.map((address) => `${address}/p2p/${this.self}`)
  }

  start(handlers: TransportHandlers): void {
    assert(this.#handlers === undefined, 'the transport is already started')
    this.#handlers = handlers
  }

  dial(address: string): void {
    const [bare = address, expected] = address.split('/p2p/')
    if (this.#stopped || this.#attempts.has(address)) return
    if (expected !== undefined && this.#links.has(expected)) return
    const attempt: PendingDial = {
      address,
      peer: undefined,
      helloSent: false,
      over: false,
      timer: this.process.timers.after(this.#network.knobs.dialTimeoutMs, () => {
        this.#fail(attempt, 'timed-out')
      })
    }
    this.#attempts.set(address, attempt)
    const target = this.#network.find(bare)
    if (expected === this.self || target === this) {
      this.process.timers.soon(() => this.#fail(attempt, 'self'))
    } else if (target === undefined) {
      const delay = this.#network.between(this.#network.knobs.latencyMs)
      this.#later(delay, () => this.#fail(attempt, 'refused'))
    } else this.#connect(attempt, target, expected)
  }

  send(
    peer: PeerId,
    parts: readonly Uint8Array[],
    channel: Channel = 'main',
    onCopied?: () => void
  ): boolean {
    const open = this.#links.get(peer)
    if (open === undefined) return false
    const other = open.link.other(open.end).endpoint
    if (channel === 'bulk' && (this.role === 'client' || other.role === 'client')) return false
    if (!other.process.alive) this.#network.onKilled(other.process)
    // Copy like a socket does, because the sender may reuse its buffers.
    const frame = concatBytes([...parts, NO_BYTES])
    onCopied?.()
    if (frame.length > FRAME_BYTES_MAX) panic(`a frame of ${frame.length} bytes is too large`)
    this.#network.sent.frames++
    this.#network.sent.bytes += frame.length
    const isQueued = open.link.send(open.end, frame, channel)
    if (!isQueued && this.role === 'node') this.close(peer, QUEUE_FULL)
    return isQueued
  }

  fill(peer: PeerId): number {
    return Math.min(1, this.queuedBytes(peer, 'main') / this.#network.knobs.queuedBytesMax)
  }

  queuedBytes(peer: PeerId, channel: Channel): number {
    const open = this.#links.get(peer)
    return open === undefined ? 0 : open.link.queuedBytes(open.end, channel)
  }

  hasHandshakeOlderThan(ms: number): boolean {
    for (const [attempt, connectedAt] of this.#connectedAt) {
      const ageMs = this.#network.sim.now - connectedAt
      if (!attempt.over && ageMs > ms && ageMs < HANDSHAKE_GAP_MS) return true
    }
    return false
  }

  #onConnected(attempt: PendingDial): void {
    for (const earlier of this.#connectedAt.keys())
      if (earlier.over) this.#connectedAt.delete(earlier)
    this.#connectedAt.set(attempt, this.#network.sim.now)
  }

  onDrained(link: SimulatedLink): void {
    this.#network.sim.schedule(this.process, 0, 'drained', () => {
      for (const [peer, open] of this.#links)
        if (open.link === link) this.#handlers?.drained?.(peer)
    })
  }

  close(peer: PeerId, reason: string): void {
    const open = this.#links.get(peer)
    if (open === undefined) return
    if (isMalformedInput(reason)) {
      this.#network.malformed.push(`${this.self} from ${peer}: ${reason}`)
    }
    this.#links.delete(peer)
    open.link.close(open.end)
    this.process.timers.soon(() => this.#handlers?.down(peer, reason))
  }

  stop(done: () => void): void {
    this.#stopped = true
    for (const { link, end } of this.#links.values()) link.close(end)
    this.#links.clear()
    for (const attempt of [...this.#attempts.values()]) this.#forget(attempt)
    this.#handlers = undefined
    this.process.timers.soon(done)
  }

  die(): void {
    this.#stopped = true
    for (const { link, end } of this.#links.values()) link.die(end)
    this.#links.clear()
  }

  openLinks(): SimulatedLink[] {
    return [...this.#links.values()].map(({ link }) => link)
  }

  onInput(peer: PeerId, bytes: number): void {
    if (bytes >= RECEIVING_BYTES_MIN) this.#handlers?.receiving?.(peer)
  }

  deliver(peer: PeerId, frame: Uint8Array, channel: Channel): void {
    this.onInput(peer, frame.length)
    this.onDeliver?.(frame)
    // The network may deliver the frame again.
    const own = frame.length < OWN_BUFFER_BYTES_MIN ? frame : frame.slice()
    this.#handlers?.frame(peer, own, channel)
  }

  redeliver(peer: PeerId, frame: Uint8Array, channel: Channel): void {
    if (this.#links.has(peer)) this.deliver(peer, frame, channel)
  }

  /** Forgets the link and reports it as down. `reason` is undefined if it was never up. */
  onLinkClosed(link: SimulatedLink, end: End, reason: string | undefined): void {
    const peer = link.other(end).endpoint.self
    if (this.#links.get(peer)?.link === link) this.#links.delete(peer)
    if (reason !== undefined) this.#handlers?.down(peer, reason)
  }

  /** Simulates the connection handshake, which a paused process does not answer. */
  #connect(attempt: PendingDial, target: SimulatedEndpoint, expected: PeerId | undefined): void {
    const network = this.#network
    const there = network.delay(this.self, target.self)
    const back = network.delay(target.self, this.self)
    if (network.isPartitioned(this.self, target.self)) return
    if (!target.#listens()) {
      this.#later(there + back, () => this.#fail(attempt, 'refused'))
      return
    }
    network.sim.schedule(target.process, there, `dial by ${this.process.name}`, () => {
      if (!this.process.alive) return
      this.#later(back, () => {
        if (attempt.over || network.isPartitioned(this.self, target.self)) return
        if (!target.#listens()) this.#fail(attempt, 'refused')
        else if (expected !== undefined && expected !== target.self) {
          this.#fail(attempt, 'wrong-peer')
        } else this.#sendHello(attempt, target)
      })
    })
  }

  #sendHello(attempt: PendingDial, target: SimulatedEndpoint): void {
    this.#onConnected(attempt)
    target.#onConnected(attempt)
    const otherDial = this.#outgoing(target.self)
    attempt.peer = target.self
    if (this.#links.has(target.self)) this.#answered(attempt, target.self)
    // If another dial to this peer has sent its hello, wait for that dial.
    if (attempt.over || otherDial !== undefined || this.#handlers === undefined) return
    attempt.helloSent = true
    const hello = this.#handlers.hello().slice()
    const { sim } = this.#network
    const delay = this.#network.delay(this.self, target.self)
    sim.schedule(target.process, delay, `hello of ${this.process.name}`, () => {
      if (!this.#network.isBlocked(this.self, target.self)) target.#accept(this, attempt, hello)
    })
  }

  #accept(dialler: SimulatedEndpoint, attempt: PendingDial, hello: Uint8Array): void {
    const handlers = this.#handlers
    if (handlers === undefined || !dialler.process.alive) return
    const existing = this.#links.get(dialler.self)
    const far = existing?.link.other(existing.end)
    const crossed = far?.endpoint === dialler && far.state !== 'over'
    const outgoing = this.#outgoing(dialler.self)
    if (crossed || (outgoing !== undefined && this.self < dialler.self)) {
      const delay = this.#network.delay(this.self, dialler.self)
      dialler.#later(delay, () => dialler.#refused(attempt))
      return
    }
    if (existing !== undefined) {
      existing.end.state = 'over'
      this.onLinkClosed(existing.link, existing.end, 'replaced by a newer link')
    }
    const link = new SimulatedLink(this.#network, dialler, this)
    const [theirs, ours] = link.ends
    const answer = handlers.hello(hello).slice()
    link.call(theirs, `hello of ${this.process.name}`, () => {
      dialler.#onHelloReply(attempt, { link, end: theirs }, answer)
    })
    this.#establish({ link, end: ours }, { role: dialler.role, hello, address: undefined })
  }

  #refused(attempt: PendingDial): void {
    attempt.helloSent = false
    const { peer } = attempt
    if (peer !== undefined && this.#links.has(peer)) this.#answered(attempt, peer)
  }

  #onHelloReply(attempt: PendingDial, open: OpenLink, hello: Uint8Array): void {
    if (attempt.over || !attempt.helloSent || this.#stopped) {
      open.link.close(open.end)
      return
    }
    open.end.state = 'up'
    this.#establish(open, { role: 'node', hello, address: attempt.address })
  }

  #establish(open: OpenLink, facts: Omit<Link, 'peer'>): void {
    const peer = open.link.other(open.end).endpoint.self
    for (const attempt of [...this.#attempts.values()]) {
      if (attempt.peer !== peer) continue
      if (attempt.address === facts.address) this.#forget(attempt)
      else this.#answered(attempt, peer)
    }
    this.#links.set(peer, open)
    this.#handlers?.up({ peer, ...facts })
  }

  #outgoing(peer: PeerId): PendingDial | undefined {
    return [...this.#attempts.values()].find((one) => one.peer === peer && one.helloSent)
  }

  #listens(): boolean {
    return this.process.alive && !this.#stopped && this.#handlers !== undefined
  }

  #later(delayMs: number, run: () => void): void {
    this.#network.sim.schedule(this.process, delayMs, 'dial', run)
  }

  #fail(attempt: PendingDial, failure: DialFailure): void {
    if (attempt.over) return
    this.#forget(attempt)
    this.#handlers?.dialFailed(attempt.address, failure)
  }

  #answered(attempt: PendingDial, peer: PeerId): void {
    if (attempt.over) return
    this.#forget(attempt)
    this.process.timers.soon(() => this.#handlers?.answered?.(attempt.address, peer))
  }

  #forget(attempt: PendingDial): void {
    attempt.over = true
    attempt.timer()
    if (this.#attempts.get(attempt.address) === attempt) this.#attempts.delete(attempt.address)
  }
}

/** Released code also runs on this network, and gives only a text when it closes a link. */
const isMalformedInput = (reason: string): boolean => reason.startsWith('malformed')
