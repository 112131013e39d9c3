import { unreachable } from '../base/platform/assert.ts'
import type { Cancel } from '../base/platform/clock.ts'
import type { KeyMesh } from '../client/api/api.ts'
import type { Fault, TestNode } from './api.ts'
import type { ClusterControl } from './cluster.ts'
import { between, pick } from './simulation/draws.ts'
import type { Process } from './simulation/simulator.ts'

export const FAULTS: readonly Fault[] = ['kill', 'cut', 'clock', 'pause', 'crash']

/** Long faults then last 11 to 18 s, which exceeds the default timeout and the default lock TTL. */
export const FAULT_DURATION_MS_DEFAULT = 20_000

/** Shares of `faultDuration`. The latest start and the longest fault add up to 1. */
const START_SHARE_MAX = 0.1
const LONG_SHARES = [0.55, 0.7] as const
/** A long pause outlasts the other faults, so that the others can work before it ends. */
const LONG_PAUSE_SHARES = [0.8, 0.9] as const
const RECOVERY_SHARE = 0.25

/** The numbers of faults of one kind that a period may have. */
const COUNTS = [0, 1, 1, 2] as const
/** A fault waits for a number of calls in this range, so it fits programs of any speed. */
const CALLS = [3, 20] as const
/** A pause tends to come first, because it exposes little once the program is stalled. */
const PAUSE_CALLS = [3, 10] as const
/** After about this time, a node has received a request but not yet answered it. */
const IN_FLIGHT_MS = 1
const AFTER_CALL_MS_MAX = 50
const GAP_MS_MAX = 2_000
const CLOCK_JUMP_MS_MAX = 3_600_000

export interface FaultSettings {
  readonly faults: readonly Fault[]
  readonly faultDuration: number
  readonly faultOverlap: boolean
}

/** A fault that has been drawn and has not begun. */
interface Trigger {
  callsLeft: number
  readonly fire: (caller?: KeyMesh) => void
}

/**
 * Injects random faults in periods. A period ends within `faultDuration`, and the cluster then gets
 * time to recover, so a call with a long enough timeout succeeds.
 *
 * The moments at which a fault exposes a bug are a tiny part of a program's time: while a write is
 * in flight, or between a read and a write. So faults begin at calls, and prefer the active client.
 */
export class RandomFaults {
  readonly #cluster: ClusterControl
  readonly #process: Process
  readonly #settings: FaultSettings
  readonly #triggers = new Set<Trigger>()
  #lastAnswered: KeyMesh | undefined

  /** The faults stop when `process` ends. */
  constructor(cluster: ClusterControl, process: Process, settings: FaultSettings) {
    this.#cluster = cluster
    this.#process = process
    this.#settings = settings
  }

  start(): void {
    if (this.#settings.faults.length === 0) return
    this.#cluster.observeCalls({
      onCall: (caller) => {
        for (const trigger of this.#triggers) if (--trigger.callsLeft === 0) trigger.fire(caller)
      },
      onReply: (caller) => {
        this.#lastAnswered = caller
      }
    })
    this.#beginPeriod()
  }

  #beginPeriod(): void {
    const { clock, timers, random } = this.#process
    const startedAt = clock.monotonic()
    const kinds = this.#drawKinds()
    let left = kinds.length
    const onEnded = (): void => {
      if (--left > 0) return
      const recoveryMsMax = RECOVERY_SHARE * this.#settings.faultDuration
      const recoveryMs = Math.min(clock.monotonic() - startedAt, recoveryMsMax)
      timers.after(recoveryMs + random.below(GAP_MS_MAX), () => this.#beginPeriod())
    }
    for (const kind of kinds) {
      this.#awaitMoment(kind, (client) => {
        const durationMs = this.#drawDuration(kind)
        const end = this.#inject(kind, client, durationMs)
        timers.after(end === undefined ? 0 : durationMs, () => {
          end?.()
          onEnded()
        })
      })
    }
  }

  #drawKinds(): Fault[] {
    const { random } = this.#process
    const { faults, faultOverlap } = this.#settings
    const drawn = faultOverlap
      ? faults.flatMap((kind) => Array<Fault>(pick(random, COUNTS)).fill(kind))
      : []
    return drawn.length > 0 ? drawn : [pick(random, faults)]
  }

  #drawDuration(kind: Fault): number {
    const { random } = this.#process
    const [shortest, longest] = kind === 'pause' ? LONG_PAUSE_SHARES : LONG_SHARES
    const msOf = (share: number): number => Math.ceil(share * this.#settings.faultDuration)
    const isLong = random.below(8) > 0
    return between(random, isLong ? [msOf(shortest), msOf(longest)] : [1, msOf(shortest)])
  }

  /** Calls `begin` during or soon after a call, or at a random time if too few calls come. */
  #awaitMoment(kind: Fault, begin: (active: KeyMesh | undefined) => void): void {
    const { timers, random } = this.#process
    const fire = (caller?: KeyMesh): void => {
      this.#triggers.delete(trigger)
      cancel()
      // A pause does harm between calls, and the other faults during one.
      const isInFlight = random.below(8) < (kind === 'pause' ? 1 : 6)
      if (caller === undefined) begin(this.#lastAnswered)
      else if (isInFlight) timers.after(IN_FLIGHT_MS, () => begin(caller))
      else timers.after(random.below(AFTER_CALL_MS_MAX), () => begin(this.#lastAnswered))
    }
    const trigger = { callsLeft: between(random, kind === 'pause' ? PAUSE_CALLS : CALLS), fire }
    const latestMs = START_SHARE_MAX * this.#settings.faultDuration
    const cancel = timers.after(random.below(Math.ceil(latestMs)), () => fire())
    this.#triggers.add(trigger)
  }

  /** Returns a function that ends the fault, unless the fault takes no time. */
  #inject(kind: Fault, active: KeyMesh | undefined, durationMs: number): Cancel | undefined {
    const cluster = this.#cluster
    const { random } = this.#process
    const node = pick(random, cluster.nodes)
    const isForNode = random.below(kind === 'pause' ? 6 : 3) === 0
    const client = isForNode ? undefined : this.#choose(cluster.runningClients, active)
    switch (kind) {
      case 'kill':
        return killTemporarily(node)
      case 'cut':
        if (client === undefined) return cluster.cut([node])
        return cluster.cut(random.below(3) === 0 ? [node, client] : [client])
      case 'clock': {
        const jumpMs = random.below(2 * CLOCK_JUMP_MS_MAX) - CLOCK_JUMP_MS_MAX
        if (client === undefined || random.below(2) === 0) node.shiftClock(jumpMs)
        else cluster.shiftClientClock(client, jumpMs)
        return undefined
      }
      case 'pause':
        if (client === undefined) node.pause(durationMs)
        else cluster.pauseClient(client, durationMs)
        // A pause ends by itself.
        return () => {}
      case 'crash': {
        const victim = this.#choose(cluster.crashableClients, active)
        if (victim !== undefined) cluster.killClient(victim)
        return undefined
      }
      default:
        return unreachable(kind)
    }
  }

  /** Usually the active client, so that idle ones get faults too. */
  #choose(clients: readonly KeyMesh[], active: KeyMesh | undefined): KeyMesh | undefined {
    const { random } = this.#process
    if (active !== undefined && clients.includes(active) && random.below(8) > 0) return active
    return clients.length === 0 ? undefined : pick(random, clients)
  }
}

/**
 * Kills the node and returns a function that restarts it. Does nothing if the node is already down.
 */
function killTemporarily(node: TestNode): Cancel | undefined {
  if (!node.isRunning) return undefined
  node.kill()
  return () => {
    if (!node.isRunning) node.restart()
  }
}
