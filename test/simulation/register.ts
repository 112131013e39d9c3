import type { Random } from '../../src/platform/random.ts'
import { utf8 } from '../../src/protocol/bytes.ts'
import type { CallOutcome } from '../../src/routing/types.ts'
import { NODE_LIMITS } from '../../src/server/limits.ts'
import type { SimulatedClient } from '../../src/simulation/client.ts'
import { SimulatedCluster } from '../../src/simulation/cluster.ts'
import { Swarm } from '../../src/simulation/faults/swarm.ts'
import type { SimulatedNode } from '../../src/simulation/node.ts'
import { Violation } from '../../src/simulation/violation.ts'
import { type Life, World } from '../../src/simulation/world.ts'
import { type Caller, clientCaller, GatewayCaller, judged } from './callers.ts'
import { checkLinearizable, type Operation } from './checkers/linearizable.ts'
import { checkNearReads, type Near, type Seen } from './checkers/near-reads.ts'
import type { Call } from './checkers/register.ts'
import { ExpiringKeys } from './expiring.ts'
import { Glances } from './glances.ts'
import { Ledgers } from './ledgers.ts'
import { comeAlive, comeToRest, settle } from './liveness.ts'
import { Locksmiths } from './locksmiths.ts'
import { operationOf, outcomeOf } from './operations.ts'
import { Probes } from './probes.ts'
import { ScannedRanges } from './ranges.ts'
import { RepeatedTransfers } from './repeated-transfers.ts'
import { RepeatedIncrements } from './repeats.ts'
import { GrowingSets } from './sets.ts'
import { settleRepeats } from './settle-repeats.ts'
import { drawShape, factsOf, type Shape } from './shape.ts'
import { Watchers } from './watchers.ts'

/** What one seed did; equal in every run of the same code. */
export interface SeedReport {
  readonly seed: string
  readonly traceHash: string
  readonly simulatedMs: number
  readonly events: number
  readonly faults: number
  readonly operations: number
  readonly ok: number
  readonly unknown: number
  readonly entries: number
  /** Of what kind its cluster was. */
  readonly cluster: Readonly<Record<string, string>>
  /** What was broken, in words; undefined: nothing. */
  readonly broken: string | undefined
}

const CHAOS_MS = 20_000
/** What a cluster has to be formed before the faults begin. */
const HEALTHY_MS_MAX = 20_000
/** Of impatient callers, per key: the orders to look at double with each. */
const UNKNOWN_MAX = 12
const TIMEOUT_MS = 4_000
/** For a step of a transaction; as a node has it unless told otherwise. */
const PATIENT_MS = 4_000
/** In which watches must be shown the last change. */
const WATCHED_MS_MAX = 30_000
/** Callers who will not wait give up within this time, or say so from the start. */
const IMPATIENT_MS_MAX = 300
/** Claims of so much may rest on wall clocks, which some runs move. */
const WALL_CLAIM_MS = 5_000
/** Of ten operations so many are reads; of ten reads so many ask for less than `strong`. */
const NEAR_OF_TEN = 6

/**
 * Goal: no history of single-key operations that is not linearizable, no replicas apart, and a
 * cluster that comes back to life. Method: a drawn cluster under drawn faults, clients with random
 * operations on few keys, then calm, then the checkers.
 */
export function runRegisterSeed(seed: string, chaosMs = CHAOS_MS): SeedReport {
  const world = new World(seed)
  const run = new RegisterRun(world)
  let broken: string | undefined
  try {
    run.chaos(chaosMs)
    run.calm()
    run.check()
  } catch (error) {
    if (!(error instanceof Error)) throw error
    broken = error instanceof Violation ? error.message : (error.stack ?? error.message)
  }
  return {
    seed,
    traceHash: world.traceHash,
    simulatedMs: world.now,
    events: world.events,
    broken,
    ...run.counts
  }
}

interface Asked {
  readonly consistency?: Near['consistency']
}

class RegisterRun {
  readonly #world: World
  readonly #random: Random
  readonly #cluster: SimulatedCluster
  readonly #swarm: Swarm
  /** Of the programs that call the clients: it outlives each of them. */
  readonly #life: Life
  readonly #keys: readonly string[]
  readonly #history: Seen[] = []
  readonly #shape: Shape
  /** No node is missing for good in the end. */
  readonly #isWhole: boolean
  /** Clients that can reach one node only, in one run of four. */
  readonly #walled: readonly SimulatedClient[]
  /** One call in so many has a caller who will not wait; 0: none. */
  readonly #impatientEvery: number
  /** Each of these in half of the runs. */
  readonly #repeats: RepeatedIncrements | undefined
  readonly #transfers: RepeatedTransfers | undefined
  readonly #probes: Probes | undefined
  readonly #sets: GrowingSets | undefined
  readonly #ledgers: Ledgers | undefined
  readonly #expiring: ExpiringKeys | undefined
  readonly #watchers: Watchers | undefined
  readonly #ranges: ScannedRanges | undefined
  readonly #glances: Glances | undefined
  readonly #locksmiths: Locksmiths | undefined
  #working = true
  #inFlight = 0
  #values = 0
  /** Changes of each key whose outcome nobody knows. */
  readonly #unknown = new Map<string, number>()

  constructor(world: World) {
    this.#world = world
    this.#random = world.random.fork('register')
    this.#life = world.life('callers')
    const draw = <T>(...from: readonly T[]): T => from[this.#random.below(from.length)] as T
    this.#shape = drawShape(world.random.fork('shape'))
    this.#isWhole = world.random.fork('ending').below(2) === 0
    this.#cluster = new SimulatedCluster(world, this.#shape)
    this.#walled = this.#drawWalled()
    this.#swarm = new Swarm(this.#cluster)
    this.#impatientEvery = draw(0, 0, 2, 10)
    const shell = { random: world.random.fork('repeats'), life: world.life('repeaters') }
    this.#repeats =
      shell.random.below(2) === 0 ? undefined : new RepeatedIncrements(this.#cluster, shell)
    const bank = { random: world.random.fork('transfers'), life: world.life('bankers') }
    // Where coordinators give up sooner than a message travels there and back, or a handful of
    // sessions has room, transactions are of unknown outcome again and again.
    const { limits, stateLimits } = this.#shape
    const isFit =
      (limits.stepMsMax ?? PATIENT_MS) >= PATIENT_MS && stateLimits.sessionsMax === undefined
    this.#transfers =
      bank.random.below(2) === 0 || !isFit ? undefined : new RepeatedTransfers(this.#cluster, bank)
    const probeShell = { random: world.random.fork('probes'), life: world.life('probes') }
    this.#probes =
      probeShell.random.below(2) === 0 ? undefined : new Probes(this.#cluster, probeShell)
    const setShell = { random: world.random.fork('sets'), life: world.life('adders') }
    this.#sets =
      setShell.random.below(2) === 0 ? undefined : new GrowingSets(this.#cluster, setShell)
    const ledgerShell = { random: world.random.fork('ledgers'), life: world.life('clerks') }
    this.#ledgers =
      ledgerShell.random.below(2) === 0 ? undefined : new Ledgers(this.#cluster, ledgerShell)
    const endShell = { random: world.random.fork('expiring'), life: world.life('mourners') }
    this.#expiring =
      endShell.random.below(2) === 0 ? undefined : new ExpiringKeys(this.#cluster, endShell)
    const watchShell = { random: world.random.fork('watchers'), life: world.life('watchers') }
    this.#watchers =
      watchShell.random.below(2) === 0 ? undefined : new Watchers(this.#cluster, watchShell)
    const rangeShell = { random: world.random.fork('ranges'), life: world.life('scanners') }
    this.#ranges =
      rangeShell.random.below(2) === 0
        ? undefined
        : new ScannedRanges(this.#cluster, { ...rangeShell, shape: this.#shape })
    this.#glances = this.#newGlances()
    this.#locksmiths = this.#newLocksmiths()
    this.#keys = Array.from({ length: 1 + this.#random.below(6) }, (_, i) => `key${i}`)
  }

  #drawWalled(): readonly SimulatedClient[] {
    const random = this.#world.random.fork('walls')
    if (random.below(4) > 0) return []
    const { clients, nodes } = this.#cluster
    const walled = clients.filter(() => random.below(2) === 0)
    for (const { name } of walled) this.#wallOff(name, nodes[random.below(nodes.length)])
    return walled
  }

  /** From now on `client` reaches nobody but `node`. */
  #wallOff(client: string, node: SimulatedNode | undefined): void {
    const others = this.#cluster.nodes.filter((other) => other !== node)
    this.#cluster.network.wallOff(
      client,
      others.map(({ name }) => name)
    )
  }

  #newGlances(): Glances | undefined {
    const random = this.#world.random.fork('glances')
    if (random.below(2) === 0) return undefined
    const life = this.#world.life('glancers')
    const callers = [
      ...this.#cluster.clients.map(clientCaller),
      new GatewayCaller(this.#cluster, life)
    ]
    const judging = callers.map((caller) => judged(this.#cluster, caller))
    return new Glances(judging, { random, life, now: () => this.#world.now })
  }

  #newLocksmiths(): Locksmiths | undefined {
    const random = this.#world.random.fork('locksmiths')
    if (random.below(2) === 0) return undefined
    return new Locksmiths(this.#cluster, { random, life: this.#world.life('locksmiths') })
  }

  get counts(): Pick<
    SeedReport,
    'faults' | 'operations' | 'ok' | 'unknown' | 'entries' | 'cluster'
  > {
    const of = (type: string): number =>
      this.#history.filter(({ outcome }) => outcome.type === type).length
    const gone = this.#cluster.nodes.filter(({ away }) => away !== undefined)
    const lost = this.#cluster.nodes.filter((node) => node.lost !== undefined)
    return {
      faults: this.#swarm.count,
      operations:
        this.#history.length +
        (this.#repeats?.attempts ?? 0) +
        (this.#transfers?.attempts ?? 0) +
        (this.#sets?.calls ?? 0) +
        (this.#ledgers?.calls ?? 0) +
        (this.#glances?.calls ?? 0) +
        (this.#expiring?.calls ?? 0) +
        (this.#locksmiths?.calls ?? 0) +
        (this.#watchers?.calls ?? 0) +
        (this.#ranges?.calls ?? 0) +
        (this.#probes?.calls ?? 0),
      ok: of('ok'),
      unknown: of('unknown'),
      entries: this.#cluster.oracles.entries,
      cluster: {
        ...factsOf(this.#shape, { gone: gone.length, lost: lost.length }),
        versions: this.#swarm.upgrades.isMixed ? 'two' : 'one'
      }
    }
  }

  chaos(ms: number): void {
    this.#cluster.boot()
    this.#fill(this.#cluster.clients[0] as SimulatedClient)
    for (const client of this.#cluster.clients) this.#work(this.#caller(client))
    if (this.#random.below(2) === 0) {
      this.#work(judged(this.#cluster, new GatewayCaller(this.#cluster, this.#life)))
    }
    this.#repeats?.start()
    this.#transfers?.start()
    this.#sets?.start()
    this.#ledgers?.start()
    this.#glances?.start()
    this.#expiring?.start()
    this.#locksmiths?.start()
    this.#watchers?.start()
    this.#ranges?.start()
    this.#probes?.start()
    // A cluster that is being formed has to stand faults, too.
    if (this.#random.below(3) === 0) this.#swarm.startNow()
    else {
      this.#cluster.runTo(HEALTHY_MS_MAX, () => this.#cluster.isHealthy)
      this.#swarm.start()
    }
    this.#cluster.run(ms)
  }

  /** Keys that nobody reads or writes again: so that a snapshot has many chunks. */
  #fill(client: SimulatedClient): void {
    const count = this.#random.below(2) === 0 ? 0 : 10 + this.#random.below(100)
    for (let i = 0; i < count; i++) {
      const operation = { type: 'put', key: utf8(`filler${i}`), value: utf8(`${i}`) } as const
      client.call({ kind: 'mutate', operation }, TIMEOUT_MS, () => {})
    }
  }

  /** With all faults over, everything must come to an end: elections, calls, differences. */
  calm(): void {
    const cluster = this.#cluster
    const { limits } = this.#shape
    this.#swarm.stop(this.#isWhole)
    // In steps shorter than a message takes there and back no transaction would ever end.
    if ((limits.stepMsMax ?? PATIENT_MS) < PATIENT_MS) cluster.network.hurry()
    // The node that a client could reach may be gone for good, or too old to send requests on.
    for (const { name } of this.#walled) cluster.network.wallOff(name, [])
    comeAlive(cluster, limits)
    this.#working = false
    this.#repeats?.stop()
    this.#transfers?.stop()
    this.#sets?.stop()
    this.#ledgers?.stop()
    this.#glances?.stop()
    this.#expiring?.stop()
    this.#locksmiths?.stop()
    this.#ranges?.stop()
    this.#probes?.stop()
    settle(cluster, TIMEOUT_MS * 3, () => this.#unanswered)
    this.#sets?.readAll()
    this.#expiring?.readAll()
    this.#locksmiths?.readAll()
    this.#ranges?.readAll()
    this.#ledgers?.readAll()
    const [client] = cluster.clients
    const caller = this.#caller(client as SimulatedClient)
    for (const repeats of [this.#repeats, this.#transfers]) {
      if (repeats !== undefined) settleRepeats(cluster, caller, repeats, TIMEOUT_MS)
    }
    for (const key of this.#keys) this.#call(caller, key, { type: 'get' })
    settle(cluster, TIMEOUT_MS * 4, () => this.#unanswered)
    this.#watchers?.hurry()
    settle(cluster, WATCHED_MS_MAX, () => this.#watchers?.behind)
    this.#watchers?.stop()
    const { logBytesMax, segmentBytes } = { ...NODE_LIMITS, ...limits }
    comeToRest(cluster, logBytesMax + segmentBytes)
  }

  get #unanswered(): string | undefined {
    const { inFlight = 0 } = this.#locksmiths ?? {}
    const first = [this.#sets, this.#probes, this.#expiring, this.#ledgers]
    const workloads = [...first, this.#ranges, this.#glances]
    const others = workloads.reduce((sum, workload) => sum + (workload?.inFlight ?? 0), inFlight)
    const calls = this.#inFlight + others
    return calls === 0 ? undefined : `${calls} calls have no answer`
  }

  #caller(client: SimulatedClient): Caller {
    return judged(this.#cluster, clientCaller(client))
  }

  check(): void {
    const [garbled] = this.#cluster.network.malformed
    if (garbled !== undefined) throw new Violation(`a node could not read a frame: ${garbled}`)
    const strong = this.#history.filter(({ near }) => near === undefined)
    const verdict = checkLinearizable(strong)
    if (verdict.type !== 'linearizable') throw new Violation(verdict.message)
    const isMoved = this.#swarm.kinds.includes('clock-jump')
    const stalenessMsMax = isMoved ? WALL_CLAIM_MS : Number.POSITIVE_INFINITY
    const [wrong] = checkNearReads(this.#history, { stalenessMsMax })
    if (wrong !== undefined) throw new Violation(wrong)
    const last = this.#history.slice(-this.#keys.length)
    const unread = last.filter(({ outcome }) => outcome.type !== 'ok')
    if (unread.length > 0)
      throw new Violation(`${unread.length} last reads failed on a calm cluster`)
    this.#sets?.check()
    this.#locksmiths?.check()
    this.#ledgers?.check()
    this.#watchers?.check()
    const rate = Math.min(1, ...this.#cluster.nodes.map(({ clockRate }) => clockRate))
    this.#glances?.check({ rate, claimMsMax: stalenessMsMax })
    const isRate = this.#cluster.nodes.every(({ clockRate }) => clockRate === 1)
    // Released nodes, and all beside them, go by wall clocks.
    const isElapsed = !(isMoved && this.#swarm.upgrades.isMixed)
    this.#expiring?.check(isRate && isElapsed)
  }

  #work(caller: Caller): void {
    const next = (): void => {
      if (!this.#working) return
      const key = this.#keys[this.#random.below(this.#keys.length)] as string
      // What is asked at once becomes one entry, and must count as if it were not.
      let left = this.#random.below(6) === 0 ? 2 + this.#random.below(3) : 1
      for (let i = left; i > 0; i--) {
        const call = this.#drawCall()
        const near = call.type === 'get' ? this.#drawNear() : undefined
        this.#call(caller, key, { ...call, ...near }, () => {
          if (--left > 0) return
          this.#world.schedule(this.#life, this.#random.below(200), 'next call', next)
        })
      }
    }
    this.#world.schedule(this.#life, this.#random.below(500), 'first call', next)
  }

  #drawCall(): Call {
    const condition =
      this.#random.below(4) === 0 ? { ifRevision: this.#random.below(this.#values + 1) } : {}
    const drawn = this.#random.below(11)
    if (drawn < 4) return { type: 'get' }
    if (drawn < 7) return { type: 'put', value: `v${++this.#values}`, ...condition }
    if (drawn < 8) return { type: 'put', value: String(this.#random.below(100)), ...condition }
    if (drawn < 9) return { type: 'increment', by: 1 + this.#random.below(3) }
    if (drawn < 10) return { type: 'delete', ...condition }
    return { type: 'touch', ...condition }
  }

  #drawNear(): Asked {
    if (this.#random.below(10) >= NEAR_OF_TEN) return {}
    return { consistency: this.#random.below(2) === 0 ? 'session' : 'eventual' }
  }

  #call(caller: Caller, key: string, asked: Call & Asked, done: () => void = () => {}): void {
    const { consistency = 'strong', ...call } = asked
    const called = this.#world.now
    const { name, session } = caller
    this.#inFlight++
    const end = (told: Operation['outcome'], stalenessMs = 0): void => {
      this.#inFlight--
      const isLost = told.type === 'unknown' && call.type !== 'get'
      if (isLost) this.#unknown.set(key, (this.#unknown.get(key) ?? 0) + 1)
      const returned = told.type === 'unknown' ? undefined : this.#world.now
      const seen = { client: name, session, key, called, returned, call, outcome: told }
      const near = consistency === 'strong' ? {} : { near: { consistency, stalenessMs } }
      this.#history.push({ ...seen, ...near })
      this.#world.trace(`${name} ${key} ${consistency} ${call.type} ${JSON.stringify(told)}`)
      done()
    }
    const isImpatient =
      this.#working &&
      this.#impatientEvery > 0 &&
      this.#random.below(this.#impatientEvery) === 0 &&
      (call.type === 'get' || (this.#unknown.get(key) ?? 0) < UNKNOWN_MAX)
    const waitsMs = isImpatient ? 1 + this.#random.below(IMPATIENT_MS_MAX) : TIMEOUT_MS
    const aborts = isImpatient && this.#random.below(2) === 0
    // What a slow clock measures takes longer than it says.
    const slowest = Math.min(1, ...this.#cluster.nodes.map(({ clockRate }) => clockRate))
    const stalenessOf = (outcome: CallOutcome): number =>
      outcome.ok && outcome.kind === 'get' ? outcome.stalenessMs / slowest : 0
    const cancel = caller.call(
      operationOf(key, call, consistency),
      aborts ? TIMEOUT_MS : waitsMs,
      (outcome) => end(outcomeOf(outcome), stalenessOf(outcome)),
      () => end({ type: 'unknown' })
    )
    if (aborts) this.#world.schedule(caller.life, waitsMs, 'abort', cancel)
  }
}
