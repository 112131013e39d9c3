import { assert } from '../platform/assert.ts'
import type { Random } from '../platform/random.ts'
import { concatBytes } from '../protocol/bytes.ts'
import { operationTypeOf } from '../protocol/command.ts'
import { decodeFrame, FRAME } from '../protocol/frame.ts'
import { decodeRequest, encodeRequest } from '../protocol/request.ts'
import type { Channel, PeerId, Transport } from '../transport/transport.ts'
import { SimulatedEndpoint, type SimulatedLink } from './network-link.ts'
import type { Process, Simulator } from './simulator.ts'

/** How badly the network behaves. May change at any time; it holds for what is sent afterwards. */
export interface NetworkKnobs {
  /** One way, in milliseconds: shortest and longest. */
  latencyMs: readonly [number, number]
  distribution: Distribution
  /** Share of frames, in [0, 1], that are lost, that come twice, that leave their order. */
  loss: number
  duplicate: number
  reorder: number
  /**
   * Share of frames between nodes that come once more, seconds later, by whatever link stands then:
   * of an earlier life of their sender, maybe to another life of their receiver.
   */
  replay: number
  /** How much later a frame out of order may come. */
  reorderMs: number
  /** From the beginning of a cut to the end of a link across it, if the cut lasts. */
  linkTimeoutMs: readonly [number, number]
  /** From the end of a process to the news of it, for those to whom it comes last. */
  lateCloseMs: readonly [number, number]
  dialTimeoutMs: number
  /** Per link, direction and channel: what is sent and not delivered. */
  queuedBytesMax: number
}

const DEFAULT_KNOBS: NetworkKnobs = {
  latencyMs: [0.1, 1],
  distribution: 'even',
  loss: 0,
  duplicate: 0,
  reorder: 0,
  replay: 0,
  reorderMs: 20,
  linkTimeoutMs: [3_000, 10_000],
  lateCloseMs: [50, 3_000],
  dialTimeoutMs: 3_000,
  queuedBytesMax: 16 * 1024 * 1024
}

/** How much later frames of old come again: by then processes may have ended and begun. */
const REPLAY_DELAY_MS = [200, 20_000] as const

/**
 * The network between simulated processes. By itself it behaves like sockets on a good network:
 * links keep order and lose nothing. Knobs and cuts take that away. Every delivery is an event of
 * `world`, and every choice is drawn from its seed.
 *
 * A *cut* drops silently what is sent across it; a link across it ends on both sides after a while,
 * and dials fail as `unreachable`. A *kill* is seen by peers at once, as a kernel would show it,
 * and dials are `refused`. A *clog* holds everything back, in order.
 */
export class SimulatedNetwork {
  readonly knobs: NetworkKnobs
  readonly sim: Simulator
  readonly random: Random
  /** All that was handed to it. */
  readonly sent = { frames: 0, bytes: 0 }
  /**
   * Why links ended that brought what their receiver could not read: nothing here garbles frames.
   */
  readonly malformed: string[] = []
  /** Bears the events that belong to no process. */
  readonly #process: Process
  readonly #byAddress = new Map<string, SimulatedEndpoint>()
  #endpoints: SimulatedEndpoint[] = []
  /** How many cuts stand between two peers, by `from>to`. */
  readonly #partitions = new Map<string, number>()
  /** Peers that one peer can never reach. */
  readonly #firewalls = new Map<PeerId, ReadonlySet<PeerId>>()
  readonly #clogs = new Map<string, number>()
  /** By how much longer than others a pair takes. */
  readonly #slow = new Map<string, number>()

  constructor(sim: Simulator, knobs: Partial<NetworkKnobs> = {}) {
    this.sim = sim
    this.knobs = { ...DEFAULT_KNOBS, ...knobs }
    this.random = sim.random.fork('network')
    this.#process = sim.spawn('network')
  }

  /** From now on messages take no longer than on a good network. */
  resetLatency(): void {
    this.knobs.latencyMs = DEFAULT_KNOBS.latencyMs
  }

  /**
   * The transport of one life of `peer`. `address`: a multiaddr without /p2p; empty for a client. A
   * later endpoint takes the address over.
   */
  endpoint(process: Process, peer: PeerId, role: 'node' | 'client', address: string): Transport {
    const endpoint = new SimulatedEndpoint(this, process, { peer, role, address })
    this.#reap()
    this.#endpoints.push(endpoint)
    if (address !== '') this.#byAddress.set(address, endpoint)
    return endpoint
  }

  /**
   * To be called when a life ended without stopping its transport: a killed process. Otherwise its
   * peers learn of it only when they send to it or dial it.
   */
  onKilled(process: Process): void {
    assert(!process.alive, `${process.name} lives`)
    this.#reap()
  }

  /**
   * Cuts `from` off from `to`; `both` ways, or only what `from` sends. The result heals it
   * (idempotent). Cuts add up: a pair is connected when no cut stands between them.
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

  /** Ends every cut there is. The functions that `cut` returned heal nothing more. */
  healAll(): void {
    this.#partitions.clear()
  }

  /**
   * Nothing passes between `peer` and any of `others`, as behind a firewall: `healAll` does not end
   * it, another call for `peer` does.
   */
  setFirewall(peer: PeerId, others: readonly PeerId[]): void {
    this.#firewalls.set(peer, new Set(others))
    for (const endpoint of this.#endpoints) {
      for (const link of endpoint.openLinks()) if (this.isSevered(link)) this.startTimeout(link)
    }
  }

  /** Nothing that `from` sends arrives at `to` before `ms` from now; nothing is lost by it. */
  clog(from: PeerId, to: PeerId, ms: number): void {
    const pair = `${from}>${to}`
    this.#clogs.set(pair, Math.max(this.#clogs.get(pair) ?? 0, this.sim.now + ms))
  }

  /** What `from` sends to `to` takes `times` as long, until the result is called. */
  slow(from: PeerId, to: PeerId, times: number): () => void {
    const pair = `${from}>${to}`
    this.#slow.set(pair, times)
    return () => {
      if (this.#slow.get(pair) === times) this.#slow.delete(pair)
    }
  }

  /**
   * Breaks the link between two peers, if there is one, with whatever is on its way. `midway`: some
   * of the next frames still arrive, and the rest of what was sent with them does not.
   */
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

  /** A frame that `from` sent to `to` comes once more, much later, if they are linked then. */
  replayLater(from: PeerId, to: SimulatedEndpoint, frame: Uint8Array, channel: Channel): void {
    const late = lateCopy(frame)
    if (late === undefined) return
    this.sim.schedule(this.#process, this.between(REPLAY_DELAY_MS), 'frame of old', () => {
      const now = this.#endpoints.find(({ self, process }) => self === to.self && process.alive)
      if (now === undefined || this.isBlocked(from, to.self)) return
      if (this.knobs.replay === 0 && !late.isSafeAfterFaults) return
      this.sim.schedule(now.process, 0, `frame of an old ${from}`, () => {
        now.redeliver(from, late.frame, channel)
      })
    })
  }

  /** What is sent from one peer to the other gets lost. */
  isBlocked(from: PeerId, to: PeerId): boolean {
    if (this.#partitions.size > 0 && this.#partitions.has(`${from}>${to}`)) return true
    if (this.#firewalls.size === 0) return false
    return (
      this.#firewalls.get(from)?.has(to) === true || this.#firewalls.get(to)?.has(from) === true
    )
  }

  /** Nothing can be set up or kept alive between two peers. */
  isPartitioned(a: PeerId, b: PeerId): boolean {
    return this.isBlocked(a, b) || this.isBlocked(b, a)
  }

  isSevered(link: SimulatedLink): boolean {
    const [a, b] = link.ends
    return this.isPartitioned(a.endpoint.self, b.endpoint.self)
  }

  /** Ends `link` after a while if a cut stands across it then. */
  startTimeout(link: SimulatedLink): void {
    if (link.hasTimeout || link.broken) return
    link.hasTimeout = true
    this.sim.schedule(this.#process, this.between(this.knobs.linkTimeoutMs), 'link timeout', () => {
      link.hasTimeout = false
      if (link.mustTimeOut || this.isSevered(link)) link.break('timed out')
    })
  }

  /** The endpoint that took `address` last. */
  find(address: string): SimulatedEndpoint | undefined {
    this.#reap()
    return this.#byAddress.get(address)
  }

  /** When something sent now arrives, in milliseconds from now. */
  delay(from: PeerId, to: PeerId): number {
    const { latencyMs, distribution } = this.knobs
    const delay = drawDelay(latencyMs, distribution, this.random)
    if (this.#clogs.size === 0 && this.#slow.size === 0) return delay
    const pair = `${from}>${to}`
    const late = delay * (this.#slow.get(pair) ?? 1)
    return Math.max(late, (this.#clogs.get(pair) ?? 0) - this.sim.now)
  }

  between([shortest, longest]: readonly [number, number]): number {
    return shortest + (this.random.below(1_000_000) / 1_000_000) * (longest - shortest)
  }

  chance(share: number): boolean {
    return share > 0 && this.random.below(1_000_000) < share * 1_000_000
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

/**
 * How delays are spread between the shortest and the longest: `even`; `tail`, mostly near the
 * shortest and now and then far off, as queues make them; `spikes`, near the shortest but for one
 * in twenty, which takes the longest.
 */
export type Distribution = (typeof DISTRIBUTIONS)[number]

export const DISTRIBUTIONS = ['even', 'tail', 'spikes'] as const

/** Means of `tail` that fit between the shortest and the longest. */
const TAIL_MEANS = 8
const SPIKE_ONE_IN = 20
const STEPS = 1_000_000

/** One delay, in ms. */
export function drawDelay(
  [shortest, longest]: readonly [number, number],
  distribution: Distribution,
  random: Random
): number {
  const share = random.below(STEPS) / STEPS
  const range = longest - shortest
  switch (distribution) {
    case 'even':
      return shortest + share * range
    case 'tail':
      return shortest + Math.min(1, -Math.log(1 - share) / TAIL_MEANS) * range
    case 'spikes':
      return share * SPIKE_ONE_IN < 1 ? longest : shortest + (share * range) / SPIKE_ONE_IN
  }
}

/**
 * What must be right whatever life it is of: it carries terms, nonces or numbers that are never
 * used again. A link promises that of the rest: requests and answers, above all.
 */
const REPLAYABLE_FRAMES: ReadonlySet<number> = new Set([
  FRAME.raft,
  FRAME.confirm,
  FRAME.confirmReply,
  FRAME.staleness,
  FRAME.stalenessReply,
  FRAME.snapshot
])
/**
 * Requests that are safe at any time, too (docs/transactions.md): whoever sends them again does so
 * by other numbers than those a link has in use.
 */
const REPLAYABLE_OPERATIONS: ReadonlySet<string | undefined> = new Set([
  'prepare',
  'resolve',
  'abort'
])
const LATE_ID = 2 ** 40

export interface LateCopy {
  readonly frame: Uint8Array
  /**
   * Also when all faults are over. What replicas tell each other is not: who led once in this term
   * seems to lead on as long as that comes, and nobody else is chosen.
   */
  readonly isSafeAfterFaults: boolean
}

/** What may come of `frame` long after it; undefined: nothing. */
export function lateCopy(frame: Uint8Array): LateCopy | undefined {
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
