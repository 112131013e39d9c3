import { assert } from '../platform/assert.ts'
import type { Cancel } from '../platform/clock.ts'
import { concatBytes } from '../protocol/bytes.ts'
import { FRAME_BYTES_MAX } from '../protocol/limits.ts'
import type {
  Channel,
  DialFailure,
  Link,
  PeerId,
  Transport,
  TransportHandlers
} from '../transport/transport.ts'
import type { SimulatedNetwork } from './network.ts'
import type { Life } from './world.ts'

/**
 * `pending`: its process has not heard yet that the link is up. `over`: it holds the link no more.
 */
export type EndState = 'pending' | 'up' | 'over'

export interface End {
  readonly endpoint: SimulatedEndpoint
  state: EndState
}

/** What travels in order: frames sent at one moment, the other side's hello, or the end. */
type Item =
  | { readonly type: 'frames'; readonly sentAt: number; readonly frames: Uint8Array[] }
  | { readonly type: 'call'; readonly run: () => void }

/** One direction of one channel. */
interface Pipe {
  readonly channel: Channel
  readonly items: Item[]
  queuedBytes: number
  /** Dropped by a cut: a socket would hold them, until the link ends. */
  stuckBytes: number
}

/** A connection between two processes. Once broken, nothing of it arrives any more. */
export class SimulatedLink {
  readonly ends: readonly [End, End]
  broken = false
  suspected = false
  /** It ends when its timeout does, whether or not the cut is healed by then. */
  doomed = false
  readonly #network: SimulatedNetwork
  /** By receiving end. */
  readonly #pipes: readonly [Record<Channel, Pipe>, Record<Channel, Pipe>]

  /** `dialler` learns by a `call` that the link is up; `acceptor` knows already. */
  constructor(network: SimulatedNetwork, dialler: SimulatedEndpoint, acceptor: SimulatedEndpoint) {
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

  /** False when too much is on its way already. */
  send(from: End, frame: Uint8Array, channel: Channel): boolean {
    const network = this.#network
    const to = this.other(from)
    const pipe = this.#pipeTo(to, channel)
    if (pipe.queuedBytes + pipe.stuckBytes + frame.length > network.knobs.queuedBytesMax) {
      return false
    }
    if (network.isCut(from.endpoint.self, to.endpoint.self)) {
      pipe.stuckBytes += frame.length
      network.suspect(this)
      return true
    }
    pipe.stuckBytes = 0
    if (to.state === 'over') {
      // A cut swallowed the news of its end: the kernel there answers what comes with a reset.
      this.break('connection reset')
      return true
    }
    if (network.chance(network.knobs.loss)) return true
    this.#queue(to, pipe, frame)
    if (network.chance(network.knobs.duplicate)) this.#queue(to, pipe, frame)
    if (network.chance(network.knobs.ghosts)) {
      network.haunt(from.endpoint.self, to.endpoint, frame, channel)
    }
    return true
  }

  /** The share of the bound that is on its way by the main channel. */
  fill(from: End): number {
    const { queuedBytes, stuckBytes } = this.#pipeTo(this.other(from), 'main')
    return Math.min(1, (queuedBytes + stuckBytes) / this.#network.knobs.queuedBytesMax)
  }

  /** Runs `run` at `to`, in order behind the frames of the main channel. A cut swallows it. */
  call(to: End, label: string, run: () => void): void {
    const network = this.#network
    if (network.isCut(this.other(to).endpoint.self, to.endpoint.self)) {
      this.#swallow(to)
      return
    }
    const pipe = this.#pipeTo(to, 'main')
    pipe.items.push({ type: 'call', run })
    this.#schedule(to, pipe, label)
  }

  /** `by` closed the link in order: the other side learns of it behind all frames. */
  close(by: End): void {
    by.state = 'over'
    const other = this.other(by)
    this.call(other, 'closed', () => this.#down(other, 'closed by the peer'))
  }

  /**
   * The process of `dead` is gone. What it sent last arrives and then the news, or neither; or all
   * of it comes late, when the next life of the process may be there already.
   */
  die(dead: End): void {
    const network = this.#network
    if (this.broken || network.chance(0.5)) {
      this.close(dead)
      return
    }
    dead.state = 'over'
    if (network.chance(0.5)) this.break('connection reset')
    else this.#lateNews(this.other(dead))
  }

  /** A part of the frames that come next to each end arrives now; `break` is to follow. */
  tear(): void {
    const { random, world } = this.#network
    for (const to of this.ends) {
      const { endpoint } = to
      const from = this.other(to).endpoint.self
      for (const pipe of Object.values(this.#pipesTo(to))) {
        const [head] = pipe.items
        if (head?.type !== 'frames' || this.#isCutTo(to)) continue
        const torn = head.frames.splice(0, random.below(head.frames.length + 1))
        world.schedule(endpoint.life, 0, this.#label(to), () => {
          if (to.state !== 'up') return
          for (const frame of torn) endpoint.deliver(from, frame, pipe.channel)
        })
      }
    }
  }

  /** All that is on its way to `to`, and then the end of the link, comes much later. */
  #lateNews(to: End): void {
    const network = this.#network
    const held: (() => void)[] = []
    for (const pipe of Object.values(this.#pipesTo(to))) {
      for (const item of pipe.items.splice(0)) {
        if (item.type === 'call') held.push(item.run)
        else for (const frame of item.frames) held.push(() => this.#deliver(to, pipe, frame))
      }
    }
    const delay = network.between(network.knobs.lateNewsMs)
    network.world.schedule(to.endpoint.life, delay, 'late news', () => {
      if (this.broken) return
      if (this.#isCutTo(to)) {
        this.#swallow(to)
        return
      }
      for (const each of held) each()
      this.#down(to, 'closed by the peer')
    })
  }

  /** Drops what is on its way; each side that holds the link learns of it soon. */
  break(reason: string): void {
    if (this.broken) return
    this.broken = true
    const network = this.#network
    for (const end of this.ends) {
      const delay = network.between(network.knobs.latencyMs)
      network.world.schedule(end.endpoint.life, delay, reason, () => this.#down(end, reason))
    }
  }

  #down(end: End, reason: string): void {
    if (end.state === 'over') return
    const told = end.state === 'up'
    end.state = 'over'
    end.endpoint.lost(this, end, told ? reason : undefined)
  }

  #queue(to: End, pipe: Pipe, frame: Uint8Array): void {
    const network = this.#network
    pipe.queuedBytes += frame.length
    if (network.chance(network.knobs.reorder)) {
      const late = network.between([0, network.knobs.reorderMs])
      const delay = network.delay(this.other(to).endpoint.self, to.endpoint.self) + late
      network.world.schedule(to.endpoint.life, delay, this.#label(to), () => {
        this.#deliver(to, pipe, frame)
      })
      return
    }
    const last = pipe.items.at(-1)
    if (last?.type === 'frames' && last.sentAt === network.world.now) {
      last.frames.push(frame)
      return
    }
    pipe.items.push({ type: 'frames', sentAt: network.world.now, frames: [frame] })
    this.#schedule(to, pipe, this.#label(to))
  }

  /**
   * One event for the item that was just added. An event takes the head of the queue, whichever
   * item it was made for: so order holds even among events of one moment.
   */
  #schedule(to: End, pipe: Pipe, label: string): void {
    const { world } = this.#network
    const delay = this.#network.delay(this.other(to).endpoint.self, to.endpoint.self)
    world.schedule(to.endpoint.life, delay, label, () => {
      const item = pipe.items.shift()
      if (item === undefined) return
      if (item.type === 'frames') {
        for (const frame of item.frames) this.#deliver(to, pipe, frame)
      } else if (this.broken) return
      else if (this.#isCutTo(to)) this.#swallow(to)
      else item.run()
    })
  }

  /** A call did not arrive. */
  #swallow(to: End): void {
    // Nobody repeats an answer to a hello: a link that never stood would last for ever.
    if (to.state === 'pending') this.doomed = true
    this.#network.suspect(this)
  }

  #deliver(to: End, pipe: Pipe, frame: Uint8Array): void {
    pipe.queuedBytes -= frame.length
    this.#network.world.step(to.endpoint.life, 'frame')
    if (this.broken || to.state !== 'up') return
    if (this.#isCutTo(to)) this.#network.suspect(this)
    else to.endpoint.deliver(this.other(to).endpoint.self, frame, pipe.channel)
  }

  #isCutTo(to: End): boolean {
    return this.#network.isCut(this.other(to).endpoint.self, to.endpoint.self)
  }

  #pipesTo(end: End): Record<Channel, Pipe> {
    return this.#pipes[end === this.ends[0] ? 0 : 1]
  }

  #pipeTo(end: End, channel: Channel): Pipe {
    return this.#pipesTo(end)[channel]
  }

  #label(to: End): string {
    return `frames of ${this.other(to).endpoint.life.name}`
  }
}

function emptyPipe(channel: Channel): Pipe {
  return { channel, items: [], queuedBytes: 0, stuckBytes: 0 }
}

/** A dial that has not ended. */
interface Attempt {
  readonly address: string
  /** Known once the other side answered. */
  peer: PeerId | undefined
  /** Its hello is on its way. */
  spoken: boolean
  over: boolean
  readonly timer: Cancel
}

interface Held {
  readonly link: SimulatedLink
  readonly end: End
}

/** The transport of one simulated process. Links as `Links` of libp2p-links.ts makes them. */
export class SimulatedEndpoint implements Transport {
  readonly self: PeerId
  readonly life: Life
  readonly #network: SimulatedNetwork
  readonly #role: Link['role']
  readonly #address: string
  #handlers: TransportHandlers | undefined
  #stopped = false
  readonly #links = new Map<PeerId, Held>()
  readonly #attempts = new Map<string, Attempt>()

  constructor(
    network: SimulatedNetwork,
    life: Life,
    who: { readonly peer: PeerId; readonly role: Link['role']; readonly address: string }
  ) {
    this.#network = network
    this.life = life
    this.self = who.peer
    this.#role = who.role
    this.#address = who.address
  }

  addresses(): readonly string[] {
    return this.#address === '' ? [] : [`${this.#address}/p2p/${this.self}`]
  }

  start(handlers: TransportHandlers): void {
    assert(this.#handlers === undefined, 'a transport starts once')
    this.#handlers = handlers
  }

  dial(address: string): void {
    const [bare = address, expected] = address.split('/p2p/')
    if (this.#stopped || this.#attempts.has(address)) return
    if (expected !== undefined && this.#links.has(expected)) return
    const attempt: Attempt = {
      address,
      peer: undefined,
      spoken: false,
      over: false,
      timer: this.life.timers.after(this.#network.knobs.dialTimeoutMs, () => {
        this.#fail(attempt, 'timed-out')
      })
    }
    this.#attempts.set(address, attempt)
    const target = this.#network.find(bare)
    if (expected === this.self || target === this) {
      this.life.timers.soon(() => this.#fail(attempt, 'self'))
    } else if (target === undefined) {
      const delay = this.#network.between(this.#network.knobs.latencyMs)
      this.#later(delay, () => this.#fail(attempt, 'refused'))
    } else this.#reach(attempt, target, expected)
  }

  send(peer: PeerId, parts: readonly Uint8Array[], channel: Channel = 'main'): boolean {
    const held = this.#links.get(peer)
    if (held === undefined) return false
    const other = held.link.other(held.end).endpoint
    if (channel === 'bulk' && (this.#role === 'client' || other.#role === 'client')) return false
    if (!other.life.alive) this.#network.killed(other.life)
    // A copy, as a socket makes one: what the sender does to its bytes later must not matter.
    const frame = concatBytes([...parts, new Uint8Array(0)])
    assert(frame.length <= FRAME_BYTES_MAX, `a frame of ${frame.length} bytes`)
    this.#network.sent.frames++
    this.#network.sent.bytes += frame.length
    return held.link.send(held.end, frame, channel)
  }

  fill(peer: PeerId): number {
    const held = this.#links.get(peer)
    return held === undefined ? 0 : held.link.fill(held.end)
  }

  close(peer: PeerId, reason: string): void {
    const held = this.#links.get(peer)
    if (held === undefined) return
    if (reason.startsWith('malformed')) {
      this.#network.malformed.push(`${this.self} from ${peer}: ${reason}`)
    }
    this.#links.delete(peer)
    held.link.close(held.end)
    this.life.timers.soon(() => this.#handlers?.down(peer, reason))
  }

  stop(done: () => void): void {
    this.#stopped = true
    for (const { link, end } of this.#links.values()) link.close(end)
    this.#links.clear()
    for (const attempt of [...this.#attempts.values()]) this.#forget(attempt)
    this.#handlers = undefined
    this.life.timers.soon(done)
  }

  /** Its process is gone. */
  die(): void {
    this.#stopped = true
    for (const { link, end } of this.#links.values()) link.die(end)
    this.#links.clear()
  }

  standing(): SimulatedLink[] {
    return [...this.#links.values()].map(({ link }) => link)
  }

  deliver(peer: PeerId, frame: Uint8Array, channel: Channel): void {
    this.#handlers?.frame(peer, frame, channel)
  }

  /** A frame that `peer` sent long ago comes again, if it is linked now. */
  retell(peer: PeerId, frame: Uint8Array, channel: Channel): void {
    if (this.#links.has(peer)) this.deliver(peer, frame, channel)
  }

  /** `end` of `link` is ours and over. Without a reason we never knew it was up. */
  lost(link: SimulatedLink, end: End, reason: string | undefined): void {
    const peer = link.other(end).endpoint.self
    if (this.#links.get(peer)?.link === link) this.#links.delete(peer)
    if (reason !== undefined) this.#handlers?.down(peer, reason)
  }

  /** From the first packet to the other side's handshake, which only a running process makes. */
  #reach(attempt: Attempt, target: SimulatedEndpoint, expected: PeerId | undefined): void {
    const network = this.#network
    const there = network.delay(this.self, target.self)
    const back = network.delay(target.self, this.self)
    if (network.isApart(this.self, target.self)) return
    if (!target.#listens()) {
      this.#later(there + back, () => this.#fail(attempt, 'refused'))
      return
    }
    network.world.schedule(target.life, there, `dial by ${this.life.name}`, () => {
      if (!this.life.alive) return
      this.#later(back, () => {
        if (attempt.over || network.isApart(this.self, target.self)) return
        if (!target.#listens()) this.#fail(attempt, 'refused')
        else if (expected !== undefined && expected !== target.self) {
          this.#fail(attempt, 'wrong-peer')
        } else this.#greet(attempt, target)
      })
    })
  }

  #greet(attempt: Attempt, target: SimulatedEndpoint): void {
    const rival = this.#outgoing(target.self)
    attempt.peer = target.self
    if (this.#links.has(target.self)) this.#answered(attempt, target.self)
    // Another dial of ours is ahead: this one waits for what becomes of it.
    if (attempt.over || rival !== undefined || this.#handlers === undefined) return
    attempt.spoken = true
    const hello = this.#handlers.hello().slice()
    const { world } = this.#network
    const delay = this.#network.delay(this.self, target.self)
    world.schedule(target.life, delay, `hello of ${this.life.name}`, () => {
      if (!this.#network.isCut(this.self, target.self)) target.#accept(this, attempt, hello)
    })
  }

  #accept(dialler: SimulatedEndpoint, attempt: Attempt, hello: Uint8Array): void {
    const handlers = this.#handlers
    if (handlers === undefined || !dialler.life.alive) return
    const standing = this.#links.get(dialler.self)
    const far = standing?.link.other(standing.end)
    const crossed = far?.endpoint === dialler && far.state !== 'over'
    const outgoing = this.#outgoing(dialler.self)
    if (crossed || (outgoing !== undefined && this.self < dialler.self)) {
      const delay = this.#network.delay(this.self, dialler.self)
      dialler.#later(delay, () => dialler.#refused(attempt))
      return
    }
    if (standing !== undefined) {
      standing.end.state = 'over'
      this.lost(standing.link, standing.end, 'replaced by a newer link')
    }
    const link = new SimulatedLink(this.#network, dialler, this)
    const [theirs, ours] = link.ends
    const answer = handlers.hello(hello).slice()
    link.call(theirs, `hello of ${this.life.name}`, () => {
      dialler.#welcome(attempt, { link, end: theirs }, answer)
    })
    this.#stand({ link, end: ours }, { role: dialler.#role, hello, address: undefined })
  }

  #refused(attempt: Attempt): void {
    attempt.spoken = false
    const { peer } = attempt
    if (peer !== undefined && this.#links.has(peer)) this.#answered(attempt, peer)
  }

  #welcome(attempt: Attempt, held: Held, hello: Uint8Array): void {
    if (attempt.over || !attempt.spoken || this.#stopped) {
      held.link.close(held.end)
      return
    }
    held.end.state = 'up'
    this.#stand(held, { role: 'node', hello, address: attempt.address })
  }

  #stand(held: Held, facts: Omit<Link, 'peer'>): void {
    const peer = held.link.other(held.end).endpoint.self
    for (const attempt of [...this.#attempts.values()]) {
      if (attempt.peer !== peer) continue
      if (attempt.address === facts.address) this.#forget(attempt)
      else this.#answered(attempt, peer)
    }
    this.#links.set(peer, held)
    this.#handlers?.up({ peer, ...facts })
  }

  #outgoing(peer: PeerId): Attempt | undefined {
    for (const attempt of this.#attempts.values()) {
      if (attempt.peer === peer && attempt.spoken) return attempt
    }
    return undefined
  }

  #listens(): boolean {
    return this.life.alive && !this.#stopped && this.#handlers !== undefined
  }

  #later(delayMs: number, run: () => void): void {
    this.#network.world.schedule(this.life, delayMs, 'dial', run)
  }

  #fail(attempt: Attempt, failure: DialFailure): void {
    if (attempt.over) return
    this.#forget(attempt)
    this.#handlers?.dialFailed(attempt.address, failure)
  }

  #answered(attempt: Attempt, peer: PeerId): void {
    if (attempt.over) return
    this.#forget(attempt)
    this.life.timers.soon(() => this.#handlers?.answered?.(attempt.address, peer))
  }

  #forget(attempt: Attempt): void {
    attempt.over = true
    attempt.timer()
    if (this.#attempts.get(attempt.address) === attempt) this.#attempts.delete(attempt.address)
  }
}
