import { assert, panic } from '../../base/platform/assert.ts'
import type { Cancel } from '../../base/platform/clock.ts'
import type { Random } from '../../base/platform/random.ts'
import { concatBytes } from '../../base/protocol/bytes.ts'
import { FRAME_BYTES_MAX } from '../../base/protocol/limits.ts'
import {
  type Channel,
  type DialFailure,
  DRAINED_BYTES,
  type Link,
  type PeerId,
  QUEUE_FULL,
  type Transport,
  type TransportHandlers
} from '../../base/transport/transport.ts'
import type { NetworkKnobs } from './network-knobs.ts'
import type { Process, Simulator } from './simulator.ts'

interface Network {
  readonly sim: Simulator
  readonly random: Random
  readonly knobs: NetworkKnobs
  readonly sent: { frames: number; bytes: number }
  readonly malformed: string[]
  find(address: string): SimulatedEndpoint | undefined
  isBlocked(from: PeerId, to: PeerId): boolean
  isPartitioned(a: PeerId, b: PeerId): boolean
  delay(from: PeerId, to: PeerId): number
  between(range: readonly [number, number]): number
  chance(probability: number): boolean
  startTimeout(link: SimulatedLink): void
  replayLater(from: PeerId, to: SimulatedEndpoint, frame: Uint8Array, channel: Channel): void
  onKilled(process: Process): void
}

/** The shortest retransmission timeout of TCP on Linux. */
const RETRANSMIT_MS = 200
const NO_BYTES = new Uint8Array(0)

/** The state of one end of a link: waiting for the hello reply, open, or closed. */
type EndState = 'pending' | 'up' | 'over'

interface End {
  readonly endpoint: SimulatedEndpoint
  state: EndState
}

/** A unit of ordered delivery: frames sent at the same time, or a hello reply or close. */
type Item =
  | { readonly type: 'frames'; readonly sentAt: number; readonly frames: Uint8Array[] }
  | { readonly type: 'call'; readonly run: () => void }

/** One direction of one channel. */
interface Pipe {
  readonly channel: Channel
  readonly items: Item[]
  queuedBytes: number
  /**
   * Bytes dropped by a network partition. They count as queued, because they would stay in the send
   * buffer of a real socket.
   */
  stuckBytes: number
  /** Frames that a network partition has blocked, and those behind them. They count as queued. */
  readonly blocked: Uint8Array[]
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

/** A connection between two processes. A broken link delivers nothing. */
export class SimulatedLink {
  readonly ends: readonly [End, End]
  broken = false
  hasTimeout = false
  /** If set, the link breaks at its timeout even if the network partition has healed. */
  mustTimeOut = false
  readonly #network: Network
  /** Indexed by the receiving end. */
  readonly #pipes: readonly [Record<Channel, Pipe>, Record<Channel, Pipe>]

  constructor(network: Network, dialler: SimulatedEndpoint, acceptor: SimulatedEndpoint) {
    this.#network = network
    this.ends = [
      { endpoint: dialler, state: 'pending' },
      { endpoint: acceptor, state: 'up' }
    ]
    const pipes = (): Record<Channel, Pipe> => ({
      main: emptyPipe('main'),
      bulk: emptyPipe('bulk')
    })
    this.#pipes = [pipes(), pipes()]
  }

  other(end: End): End {
    return end === this.ends[0] ? this.ends[1] : this.ends[0]
  }

  /** Returns false if the send queue is full. */
  send(from: End, frame: Uint8Array, channel: Channel): boolean {
    const network = this.#network
    const to = this.other(from)
    const pipe = this.#pipeTo(to, channel)
    if (pipe.queuedBytes + pipe.stuckBytes + frame.length > network.knobs.queuedBytesMax) {
      return false
    }
    if (network.isBlocked(from.endpoint.self, to.endpoint.self)) {
      if (network.knobs.retransmits) this.#queue(to, pipe, frame)
      else pipe.stuckBytes += frame.length
      network.startTimeout(this)
      return true
    }
    pipe.stuckBytes = 0
    if (to.state === 'over') {
      // The peer has closed, and its kernel answers further data with a reset.
      this.break('connection reset')
      return true
    }
    if (network.chance(network.knobs.loss)) return true
    this.#queue(to, pipe, frame)
    if (network.chance(network.knobs.duplicate)) this.#queue(to, pipe, frame)
    if (network.chance(network.knobs.replay)) {
      network.replayLater(from.endpoint.self, to.endpoint, frame, channel)
    }
    return true
  }

  queuedBytes(from: End, channel: Channel): number {
    const { queuedBytes, stuckBytes } = this.#pipeTo(this.other(from), channel)
    return queuedBytes + stuckBytes
  }

  /**
   * Schedules `run` at end `to`, after the queued frames. A network partition may drop the call.
   */
  call(to: End, label: string, run: () => void): void {
    const network = this.#network
    if (network.isBlocked(this.other(to).endpoint.self, to.endpoint.self)) {
      this.#onCallDropped(to)
      return
    }
    const pipe = this.#pipeTo(to, 'main')
    pipe.items.push({ type: 'call', run })
    this.#schedule(to, pipe, label)
  }

  /** Closes gracefully: the peer sees the close after the queued frames. */
  close(by: End): void {
    by.state = 'over'
    const other = this.other(by)
    this.call(other, 'closed', () => this.#down(other, 'closed by the peer'))
  }

  /**
   * Handles the death of the process at `dead`. At random the peer sees a graceful close, a reset,
   * or a close so late that the process may already have restarted.
   */
  die(dead: End): void {
    const network = this.#network
    if (this.broken || network.chance(0.5)) {
      this.close(dead)
      return
    }
    dead.state = 'over'
    if (network.chance(0.5)) this.break('connection reset')
    else this.#closeLate(this.other(dead))
  }

  /** Delivers only the first few of the queued frames to each end. Call `break` afterwards. */
  deliverPartially(): void {
    const { random, sim } = this.#network
    for (const to of this.ends) {
      const { endpoint } = to
      const from = this.other(to).endpoint.self
      for (const pipe of Object.values(this.#pipesTo(to))) {
        const [head] = pipe.items
        if (head?.type !== 'frames' || this.#isBlockedTo(to)) continue
        const torn = head.frames.splice(0, random.below(head.frames.length + 1))
        sim.schedule(endpoint.process, 0, this.#label(to), () => {
          if (to.state !== 'up') return
          for (const frame of torn) endpoint.deliver(from, frame, pipe.channel)
        })
      }
    }
  }

  /** Delivers the queued items and the close after a long delay. */
  #closeLate(to: End): void {
    const network = this.#network
    const open: (() => void)[] = []
    for (const pipe of Object.values(this.#pipesTo(to))) {
      for (const item of pipe.items.splice(0)) {
        if (item.type === 'call') open.push(item.run)
        else for (const frame of item.frames) open.push(() => this.#deliver(to, pipe, frame))
      }
    }
    const delay = network.between(network.knobs.lateCloseMs)
    network.sim.schedule(to.endpoint.process, delay, 'late close', () => {
      if (this.broken) return
      if (this.#isBlockedTo(to)) {
        this.#onCallDropped(to)
        return
      }
      for (const each of open) each()
      this.#down(to, 'closed by the peer')
    })
  }

  /** Drops the frames in flight and notifies both ends after a network delay. */
  break(reason: string): void {
    if (this.broken) return
    this.broken = true
    const network = this.#network
    for (const end of this.ends) {
      const delay = network.between(network.knobs.latencyMs)
      network.sim.schedule(end.endpoint.process, delay, reason, () => this.#down(end, reason))
    }
  }

  #down(end: End, reason: string): void {
    if (end.state === 'over') return
    const wasUp = end.state === 'up'
    end.state = 'over'
    end.endpoint.onLinkClosed(this, end, wasUp ? reason : undefined)
  }

  #queue(to: End, pipe: Pipe, frame: Uint8Array): void {
    const network = this.#network
    pipe.queuedBytes += frame.length
    if (network.chance(network.knobs.reorder)) {
      const late = network.between([0, network.knobs.reorderMs])
      const delay = network.delay(this.other(to).endpoint.self, to.endpoint.self) + late
      network.sim.schedule(to.endpoint.process, delay, this.#label(to), () => {
        this.#deliver(to, pipe, frame)
      })
      return
    }
    const last = pipe.items.at(-1)
    if (last?.type === 'frames' && last.sentAt === network.sim.now) {
      last.frames.push(frame)
      return
    }
    pipe.items.push({ type: 'frames', sentAt: network.sim.now, frames: [frame] })
    this.#schedule(to, pipe, this.#label(to))
  }

  /**
   * Schedules one delivery. Each event takes the head of the queue, so random delays cannot reorder
   * the items.
   */
  #schedule(to: End, pipe: Pipe, label: string): void {
    const { sim } = this.#network
    const delay = this.#network.delay(this.other(to).endpoint.self, to.endpoint.self)
    sim.schedule(to.endpoint.process, delay, label, () => {
      const item = pipe.items.shift()
      if (item === undefined) return
      if (item.type === 'frames') {
        for (const frame of item.frames) this.#deliver(to, pipe, frame)
      } else if (this.broken) return
      else if (this.#isBlockedTo(to)) this.#onCallDropped(to)
      else item.run()
    })
  }

  #onCallDropped(to: End): void {
    // If `to` is still waiting for the hello reply, force the link to time out. The reply is never
    // resent, so the link would otherwise stay half-open.
    if (to.state === 'pending') this.mustTimeOut = true
    this.#network.startTimeout(this)
  }

  #deliver(to: End, pipe: Pipe, frame: Uint8Array): void {
    const isDelayed = this.#network.knobs.retransmits && this.#isBlockedTo(to)
    if (!isDelayed && pipe.blocked.length === 0) this.#arrive(to, pipe, frame)
    else if (pipe.blocked.push(frame) === 1) this.#retransmitLater(to, pipe)
  }

  #retransmitLater(to: End, pipe: Pipe): void {
    const network = this.#network
    if (this.#isBlockedTo(to)) network.startTimeout(this)
    network.sim.schedule(to.endpoint.process, RETRANSMIT_MS, this.#label(to), () => {
      if (this.broken || to.state === 'over') return
      if (this.#isBlockedTo(to)) this.#retransmitLater(to, pipe)
      else for (const frame of pipe.blocked.splice(0)) this.#arrive(to, pipe, frame)
    })
  }

  #arrive(to: End, pipe: Pipe, frame: Uint8Array): void {
    const wasBackedUp = pipe.queuedBytes >= DRAINED_BYTES
    pipe.queuedBytes -= frame.length
    if (wasBackedUp && pipe.queuedBytes < DRAINED_BYTES) this.other(to).endpoint.onDrained(this)
    this.#network.sim.step(to.endpoint.process, 'frame')
    if (this.broken || to.state !== 'up') return
    if (this.#isBlockedTo(to)) this.#network.startTimeout(this)
    else to.endpoint.deliver(this.other(to).endpoint.self, frame, pipe.channel)
  }

  #isBlockedTo(to: End): boolean {
    return this.#network.isBlocked(this.other(to).endpoint.self, to.endpoint.self)
  }

  #pipesTo(end: End): Record<Channel, Pipe> {
    return this.#pipes[end === this.ends[0] ? 0 : 1]
  }

  #pipeTo(end: End, channel: Channel): Pipe {
    return this.#pipesTo(end)[channel]
  }

  #label(to: End): string {
    return `frames of ${this.other(to).endpoint.process.name}`
  }
}

function emptyPipe(channel: Channel): Pipe {
  return { channel, items: [], queuedBytes: 0, stuckBytes: 0, blocked: [] }
}

/** The transport of a simulated process. Follows the dialling rules of base/transport/links.ts. */
export class SimulatedEndpoint implements Transport {
  readonly self: PeerId
  readonly process: Process
  readonly #network: Network
  readonly #role: Link['role']
  /** Multiaddrs without /p2p. A client has none. */
  readonly listenAddresses: string[]
  onDeliver: ((frame: Uint8Array) => void) | undefined
  #handlers: TransportHandlers | undefined
  #stopped = false
  readonly #links = new Map<PeerId, OpenLink>()
  readonly #attempts = new Map<string, PendingDial>()

  constructor(
    network: Network,
    process: Process,
    identity: { readonly peer: PeerId; readonly role: Link['role']; readonly address: string }
  ) {
    this.#network = network
    this.process = process
    this.self = identity.peer
    this.#role = identity.role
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

  send(peer: PeerId, parts: readonly Uint8Array[], channel: Channel = 'main'): boolean {
    const open = this.#links.get(peer)
    if (open === undefined) return false
    const other = open.link.other(open.end).endpoint
    if (channel === 'bulk' && (this.#role === 'client' || other.#role === 'client')) return false
    if (!other.process.alive) this.#network.onKilled(other.process)
    // Copy like a socket does, because the sender may reuse its buffers.
    const frame = concatBytes([...parts, NO_BYTES])
    if (frame.length > FRAME_BYTES_MAX) panic(`a frame of ${frame.length} bytes is too large`)
    this.#network.sent.frames++
    this.#network.sent.bytes += frame.length
    const isQueued = open.link.send(open.end, frame, channel)
    if (!isQueued && this.#role === 'node') this.close(peer, QUEUE_FULL)
    return isQueued
  }

  fill(peer: PeerId): number {
    return Math.min(1, this.queuedBytes(peer, 'main') / this.#network.knobs.queuedBytesMax)
  }

  queuedBytes(peer: PeerId, channel: Channel): number {
    const open = this.#links.get(peer)
    return open === undefined ? 0 : open.link.queuedBytes(open.end, channel)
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

  deliver(peer: PeerId, frame: Uint8Array, channel: Channel): void {
    this.onDeliver?.(frame)
    this.#handlers?.frame(peer, frame, channel)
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
    this.#establish({ link, end: ours }, { role: dialler.#role, hello, address: undefined })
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
    for (const attempt of this.#attempts.values()) {
      if (attempt.peer === peer && attempt.helloSent) return attempt
    }
    return undefined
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
