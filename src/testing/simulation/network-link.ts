import type { Random } from '../../base/platform/random.ts'
import {
  type Channel,
  DRAINED_BYTES,
  type Link,
  type PeerId
} from '../../base/transport/transport.ts'
import { Bottleneck, type LinkShape } from './network-bottleneck.ts'
import type { NetworkKnobs } from './network-knobs.ts'
import type { Process, Simulator } from './simulator.ts'

export interface LinkNetwork {
  readonly sim: Simulator
  readonly random: Random
  readonly knobs: NetworkKnobs
  isBlocked(from: PeerId, to: PeerId): boolean
  delay(from: PeerId, to: PeerId): number
  shapeOf(from: PeerId, to: PeerId): LinkShape | undefined
  between(range: readonly [number, number]): number
  chance(probability: number): boolean
  startTimeout(link: SimulatedLink): void
  replayLater(from: PeerId, to: Endpoint, frame: Uint8Array, channel: Channel): void
}

/** What a link needs from the transport at each of its ends. */
export interface Endpoint {
  readonly self: PeerId
  readonly role: Link['role']
  readonly process: Process
  onInput(peer: PeerId, bytes: number): void
  deliver(peer: PeerId, frame: Uint8Array, channel: Channel): void
  onDrained(link: SimulatedLink): void
  onLinkClosed(link: SimulatedLink, end: End, reason: string | undefined): void
}

/** The shortest retransmission timeout of TCP on Linux. */
const RETRANSMIT_MS = 200

/** The state of one end of a link: waiting for the hello reply, open, or closed. */
type EndState = 'pending' | 'up' | 'over'

export interface End {
  readonly endpoint: Endpoint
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

/** A connection between two processes. A broken link delivers nothing. */
export class SimulatedLink {
  readonly ends: readonly [End, End]
  broken = false
  hasTimeout = false
  /** If set, the link breaks at its timeout even if the network partition has healed. */
  mustTimeOut = false
  readonly #network: LinkNetwork
  /** Indexed by the receiving end. */
  readonly #pipes: readonly [Record<Channel, Pipe>, Record<Channel, Pipe>]
  /** By the receiving end. */
  readonly #bottlenecks = new Map<End, Bottleneck>()

  constructor(network: LinkNetwork, dialler: Endpoint, acceptor: Endpoint) {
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
    if (this.queuedBytes(from, channel) + frame.length > network.knobs.queuedBytesMax) {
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
    const to = this.other(from)
    const pipe = this.#pipeTo(to, channel)
    // A socket drains when its partition heals, also if nothing more is sent.
    if (pipe.stuckBytes > 0 && !this.#isBlockedTo(to)) pipe.stuckBytes = 0
    const { queuedBytes, stuckBytes, blocked } = pipe
    const unsentBytes = this.#bottleneckTo(to)?.unsentBytes(channel)
    if (unsentBytes === undefined) return queuedBytes + stuckBytes
    return unsentBytes + stuckBytes + (blocked.length > 0 ? queuedBytes : 0)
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

  /** Undefined if the bandwidth is not limited, and no frame from such a time is left. */
  #bottleneckTo(to: End): Bottleneck | undefined {
    const from = this.other(to).endpoint
    const known = this.#bottlenecks.get(to)
    if (this.#network.shapeOf(from.self, to.endpoint.self) === undefined)
      return known?.isBusy ? known : undefined
    return known ?? this.#openBottleneck(from, to)
  }

  #openBottleneck(from: Endpoint, to: End): Bottleneck {
    const network = this.#network
    const { self, process } = to.endpoint
    const bottleneck = new Bottleneck({
      shape: () => network.shapeOf(from.self, self),
      after: (ms, run) => network.sim.schedule(process, ms, this.#label(to), run),
      onDrained: () => from.onDrained(this),
      onFrame: (frame, channel) => this.#propagate(to, this.#pipeTo(to, channel), frame),
      onSegment: (bytes) =>
        network.sim.schedule(process, network.delay(from.self, self), this.#label(to), () => {
          if (!this.broken && to.state === 'up' && !this.#isBlockedTo(to))
            to.endpoint.onInput(from.self, bytes)
        })
    })
    this.#bottlenecks.set(to, bottleneck)
    return bottleneck
  }

  #queue(to: End, pipe: Pipe, frame: Uint8Array): void {
    const bottleneck = this.#bottleneckTo(to)
    if (bottleneck === undefined) this.#propagate(to, pipe, frame)
    else bottleneck.send(frame, pipe.channel)
  }

  #propagate(to: End, pipe: Pipe, frame: Uint8Array): void {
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
