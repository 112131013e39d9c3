import { assert } from '../../base/platform/assert.ts'
import type { Random } from '../../base/platform/random.ts'
import { concatBytes } from '../../base/protocol/bytes.ts'
import { operationTypeOf } from '../../base/protocol/commands/command.ts'
import { decodeFrame, FRAME } from '../../base/protocol/links/frame.ts'
import { decodeRequest, encodeRequest } from '../../base/protocol/links/request.ts'
import type { Channel, PeerId } from '../../base/transport/transport.ts'
import type { LinkShape } from './network-bottleneck.ts'
import { SimulatedEndpoint } from './network-endpoint.ts'
import { DEFAULT_KNOBS, drawDelay, type NetworkKnobs } from './network-knobs.ts'
import type { Endpoint, SimulatedLink } from './network-link.ts'
import type { Process, Simulator } from './simulator.ts'

/** The delay before a frame is replayed. It is long enough for a process to restart meanwhile. */
const REPLAY_DELAY_MS = [200, 20_000] as const

/**
 * These frames carry terms or nonces and must be safe to replay across restarts. Other frames, such
 * as requests and replies, are valid only on their own link.
 */
const REPLAYABLE_FRAMES: ReadonlySet<number> = new Set([
  FRAME.raft,
  FRAME.confirm,
  FRAME.confirmReply,
  FRAME.indexQuery,
  FRAME.indexReply,
  FRAME.snapshot
])
/**
 * Operations that the network may replay at any time, because two-phase commit must tolerate that.
 * Each replay gets a new request id.
 */
const REPLAYABLE_OPERATIONS: ReadonlySet<string | undefined> = new Set([
  'prepare-round',
  'resolve',
  'resolve-round',
  'abort'
])
/** The least retransmission timeout of TCP on Linux. It doubles with each further loss. */
const RETRANSMIT_MS = 200
const LATE_ID = 2 ** 40

interface LateCopy {
  readonly frame: Uint8Array
  /**
   * Whether the frame may still be replayed after fault injection ends. False for Raft frames,
   * because old heartbeats would delay elections.
   */
  readonly isSafeAfterFaults: boolean
}

/**
 * The network between simulated processes. By default links are ordered and lossless, like TCP.
 *
 * A network partition drops frames silently, or delays them with `knobs.retransmits`. Links and
 * dials across it time out. A kill closes the links of the process, and dials to it are refused. A
 * clog delays frames in order.
 */
export class SimulatedNetwork {
  readonly knobs: NetworkKnobs
  readonly sim: Simulator
  readonly random: Random
  readonly sent = { frames: 0, bytes: 0 }
  /** Links closed for a malformed frame. Each is a bug: this network never corrupts frames. */
  readonly malformed: string[] = []
  /** The pseudo-process on which link timeouts and replays are scheduled. */
  readonly #process: Process
  readonly #byAddress = new Map<string, SimulatedEndpoint>()
  #endpoints: SimulatedEndpoint[] = []
  /** Number of active network partitions for each `from>to` pair. */
  readonly #partitions = new Map<string, number>()
  readonly #firewalls = new Map<PeerId, ReadonlySet<PeerId>>()
  readonly #clogs = new Map<string, number>()
  /** The share of lost packets for each `from>to` pair. */
  readonly #packetLoss = new Map<string, number>()
  /** Latency factor for each `from>to` pair. */
  readonly #slow = new Map<string, number>()
  readonly #shapes = new Map<string, LinkShape>()
  /** The peers between which a request was replayed. Undefined after `endReplays`. */
  #replayedPairs: (readonly [PeerId, PeerId])[] | undefined = []

  constructor(sim: Simulator, knobs: Partial<NetworkKnobs> = {}) {
    this.sim = sim
    this.knobs = { ...DEFAULT_KNOBS, ...knobs }
    this.random = sim.random.fork('network')
    this.#process = sim.spawn('network')
  }

  resetLatency(): void {
    this.knobs.latencyMs = DEFAULT_KNOBS.latencyMs
  }

  /**
   * Creates the transport of a process. `address` is a multiaddr without /p2p, or empty for a
   * client. A later endpoint with the same address replaces this one.
   */
  endpoint(
    process: Process,
    peer: PeerId,
    role: 'node' | 'client',
    address: string
  ): SimulatedEndpoint {
    const endpoint = new SimulatedEndpoint(this, process, { peer, role, address })
    this.#reap()
    this.#endpoints.push(endpoint)
    if (address !== '') this.#byAddress.set(address, endpoint)
    return endpoint
  }

  /** Makes the endpoint at `address` listen at `added` too, as a new network interface would. */
  addAddress(address: string, added: string): void {
    const endpoint = this.#byAddress.get(address)
    assert(endpoint !== undefined, `no endpoint listens at ${address}`)
    endpoint.listenAddresses.push(added)
    this.#byAddress.set(added, endpoint)
  }

  /**
   * Closes the links of a killed process. Without this call, peers notice the kill only when they
   * send or dial.
   */
  onKilled(process: Process): void {
    assert(!process.alive, `${process.name} is still running`)
    this.#reap()
  }

  /**
   * Blocks traffic from `from` to `to`, by default in both directions. Returns an idempotent
   * function that heals this network partition without affecting overlapping partitions.
   */
  partition(
    from: readonly PeerId[],
    to: readonly PeerId[],
    ways: 'one' | 'both' = 'both'
  ): () => void {
    const pairs: string[] = []
    for (const a of from) {
      for (const b of to) {
        if (a === b) continue
        pairs.push(`${a}>${b}`)
        if (ways === 'both') pairs.push(`${b}>${a}`)
      }
    }
    for (const pair of pairs) this.#partitions.set(pair, (this.#partitions.get(pair) ?? 0) + 1)
    for (const endpoint of this.#endpoints) {
      for (const link of endpoint.openLinks()) if (this.isSevered(link)) this.startTimeout(link)
    }
    let healed = false
    return () => {
      if (healed) return
      healed = true
      for (const pair of pairs) this.#heal(pair)
    }
  }

  healAll(): void {
    this.#partitions.clear()
  }

  /** Blocks all traffic between `peer` and `others` until the next call for `peer`. */
  setFirewall(peer: PeerId, others: readonly PeerId[]): void {
    this.#firewalls.set(peer, new Set(others))
    for (const endpoint of this.#endpoints) {
      for (const link of endpoint.openLinks()) if (this.isSevered(link)) this.startTimeout(link)
    }
  }

  clog(from: PeerId, to: PeerId, ms: number): void {
    const pair = `${from}>${to}`
    this.#clogs.set(pair, Math.max(this.#clogs.get(pair) ?? 0, this.sim.now + ms))
  }

  /** Loses packets in one direction. As with TCP, their frames and all later ones are delayed. */
  losePackets(from: PeerId, to: PeerId, share: number): void {
    this.#packetLoss.set(`${from}>${to}`, share)
  }

  /** Multiplies the latency in one direction until the returned function is called. */
  slow(from: PeerId, to: PeerId, times: number): () => void {
    const pair = `${from}>${to}`
    this.#slow.set(pair, times)
    return () => {
      if (this.#slow.get(pair) === times) this.#slow.delete(pair)
    }
  }

  /** Makes the links between two sets long or thin, until the returned function is called. */
  shape(here: readonly PeerId[], there: readonly PeerId[], shape: LinkShape): () => void {
    const pairs = here.flatMap((a) => there.flatMap((b) => [`${a}>${b}`, `${b}>${a}`]))
    for (const pair of pairs) this.#shapes.set(pair, shape)
    return () => {
      for (const pair of pairs) if (this.#shapes.get(pair) === shape) this.#shapes.delete(pair)
    }
  }

  shapeOf(from: PeerId, to: PeerId): LinkShape | undefined {
    return this.#shapes.size === 0 ? undefined : this.#shapes.get(`${from}>${to}`)
  }

  /** Breaks the link between two peers. With `midway`, some frames in flight still arrive. */
  reset(a: PeerId, b: PeerId, midway = false): void {
    for (const endpoint of this.#endpoints) {
      if (endpoint.self !== a) continue
      for (const link of endpoint.openLinks()) {
        if (!link.ends.some((end) => end.endpoint.self === b)) continue
        if (midway) link.deliverPartially()
        link.break('connection reset')
      }
    }
  }

  /** Delivers the frame again much later, if the peers are connected then. */
  replayLater(from: PeerId, to: Endpoint, frame: Uint8Array, channel: Channel): void {
    const late = lateCopy(frame)
    if (late === undefined) return
    this.sim.schedule(this.#process, this.between(REPLAY_DELAY_MS), 'replay', () => {
      const now = this.#endpoints.find(({ self, process }) => self === to.self && process.alive)
      if (now === undefined || this.isBlocked(from, to.self)) return
      if (this.knobs.replay === 0 && !late.isSafeAfterFaults) return
      this.sim.schedule(now.process, 0, `replayed frame of ${from}`, () => {
        if (this.#replayedPairs === undefined) return
        if (late.frame !== frame) this.#replayedPairs.push([from, to.self])
        now.redeliver(from, late.frame, channel)
      })
    })
  }

  /**
   * Replays no more frames, and resets the links that have carried a replayed request. Its id is
   * above all real ones, so the receiver would keep discarding some requests of that link as
   * duplicates.
   */
  endReplays(): void {
    for (const [from, to] of this.#replayedPairs ?? []) this.reset(from, to)
    this.#replayedPairs = undefined
  }

  isBlocked(from: PeerId, to: PeerId): boolean {
    if (this.#partitions.size > 0 && this.#partitions.has(`${from}>${to}`)) return true
    if (this.#firewalls.size === 0) return false
    return (
      this.#firewalls.get(from)?.has(to) === true || this.#firewalls.get(to)?.has(from) === true
    )
  }

  isPartitioned(a: PeerId, b: PeerId): boolean {
    return this.isBlocked(a, b) || this.isBlocked(b, a)
  }

  isSevered(link: SimulatedLink): boolean {
    const [a, b] = link.ends
    return this.isPartitioned(a.endpoint.self, b.endpoint.self)
  }

  /** Breaks `link` after the link timeout, unless the network partition has healed. */
  startTimeout(link: SimulatedLink): void {
    if (link.hasTimeout || link.broken) return
    link.hasTimeout = true
    this.sim.schedule(this.#process, this.between(this.knobs.linkTimeoutMs), 'link timeout', () => {
      link.hasTimeout = false
      if (link.mustTimeOut || this.isSevered(link)) link.break('timed out')
    })
  }

  find(address: string): SimulatedEndpoint | undefined {
    this.#reap()
    return this.#byAddress.get(address)
  }

  /** Draws the delay of a frame sent now, in milliseconds. */
  delay(from: PeerId, to: PeerId): number {
    const { latencyMs, distribution } = this.knobs
    const delay = drawDelay(latencyMs, distribution, this.random)
    const addedMs = this.shapeOf(from, to)?.delayMs ?? 0
    if (this.#packetLoss.size > 0) this.#retransmit(from, to)
    if (this.#clogs.size === 0 && this.#slow.size === 0) return delay + addedMs
    const pair = `${from}>${to}`
    const late = delay * (this.#slow.get(pair) ?? 1) + addedMs
    return Math.max(late, (this.#clogs.get(pair) ?? 0) - this.sim.now)
  }

  /** A frame that is sent during a clog joins the packet that is sent again. */
  #retransmit(from: PeerId, to: PeerId): void {
    const pair = `${from}>${to}`
    if ((this.#clogs.get(pair) ?? 0) > this.sim.now) return
    let delayMs = 0
    while (this.chance(this.#packetLoss.get(pair) ?? 0)) delayMs = 2 * delayMs + RETRANSMIT_MS
    this.clog(from, to, delayMs)
  }

  between([shortest, longest]: readonly [number, number]): number {
    return shortest + (this.random.below(1_000_000) / 1_000_000) * (longest - shortest)
  }

  chance(probability: number): boolean {
    return probability > 0 && this.random.below(1_000_000) < probability * 1_000_000
  }

  #reap(): void {
    if (this.#endpoints.every((it) => it.process.alive)) return
    const dead = this.#endpoints.filter((it) => !it.process.alive)
    this.#endpoints = this.#endpoints.filter((it) => it.process.alive)
    for (const endpoint of dead) endpoint.die()
  }

  #heal(pair: string): void {
    const count = this.#partitions.get(pair)
    if (count === undefined) return
    if (count === 1) this.#partitions.delete(pair)
    else this.#partitions.set(pair, count - 1)
  }
}

/** Returns the frame to replay, or undefined if `frame` must not be replayed. */
function lateCopy(frame: Uint8Array): LateCopy | undefined {
  const { kind, head, body } = decodeFrame(frame)
  if (REPLAYABLE_FRAMES.has(kind)) return { frame, isSafeAfterFaults: false }
  if (kind !== FRAME.request) return undefined
  const request = decodeRequest(head, body)
  const isSafe =
    request.kind === 'mutate' && REPLAYABLE_OPERATIONS.has(operationTypeOf(request.body))
  if (!isSafe) return undefined
  const renumbered = encodeRequest({ ...request, id: request.id + LATE_ID })
  return { frame: concatBytes(renumbered), isSafeAfterFaults: true }
}
