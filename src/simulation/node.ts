import { DiskFault } from '../platform/disk.ts'
import { type Logger, silentLogger } from '../platform/logger.ts'
import type { ReplicaObserver } from '../replication/ports.ts'
import type { FormationOptions } from '../server/cluster/membership.ts'
import { isPermanentFault } from '../server/fault-guard.ts'
import { NODE_LIMITS, type NodeLimits } from '../server/limits.ts'
import { NodeServer } from '../server/node.ts'
import type { StateLimits } from '../state/state-machine.ts'
import { SimulatedDisk } from './disk.ts'
import type { Blow } from './faults/process.ts'
import type { SimulatedNetwork } from './network.ts'
import { SimulatedStore } from './state-store.ts'
import { type Life, runInLife, type World } from './world.ts'

export interface SimulatedNodeOptions {
  /** Its PeerId: letters and digits. */
  readonly name: string
  /** Its address is that of a node of this name. Default: its own. */
  readonly at?: string
  readonly zone?: string
  readonly seeds: readonly string[]
  /** Seeds of those who start here later, as other nodes. Default: the same. */
  readonly neighbours?: readonly string[]
  readonly forming: FormationOptions
  /** See SimulatedNode. */
  readonly version?: number | undefined
  readonly program?: typeof NodeServer | undefined
  /** Whoever starts on its machine after a lost disk has the same flags. Default: only seeds. */
  readonly keepsFlags?: boolean
  readonly limits: Partial<NodeLimits>
  readonly stateLimits?: Partial<StateLimits> | undefined
  /** Watches a life of it; called for each. */
  readonly observer?: (node: SimulatedNode) => ReplicaObserver
  readonly logger?: Logger | undefined
  readonly slowMs?: number | undefined
  /** Its disk is not what it should be. */
  readonly onLost?: (node: SimulatedNode) => void
  /** The node ended itself. Not for kills. */
  readonly onFatal: (node: SimulatedNode, fault: Error) => void
}

/** A disk without a bound is never low, and a reserve on it would be only memory. */
const ENDLESS_DISK = { diskReserveBytes: 0, flushOverheadBytes: 0 } as const

export const addressOf = (name: string): string => `/sim/${name}`

/** A node's machine, and what outlives its lives: the disk under it. */
export class SimulatedNode {
  readonly disk: SimulatedDisk
  readonly store: SimulatedStore
  /** Seconds by the clocks of its next lives that pass in one. */
  clockRate = 1
  /** The newest formats that the program of its next lives knows; undefined: all there are. */
  version: number | undefined
  /** What its next lives run; undefined: this build. */
  program: typeof NodeServer | undefined
  /** Where its next lives say that their HTTP API is. */
  http = ''
  readonly #world: World
  readonly #network: SimulatedNetwork
  readonly #options: SimulatedNodeOptions
  #life: Life | undefined
  #machine: NodeServer | undefined
  #boots = 0
  #machineBoots = 1
  #wallShiftMs = 0
  #name: string
  #lost: string | undefined
  #away: Absence | undefined
  #goneAt = Number.NEGATIVE_INFINITY
  #isFirst = true
  #fault: Error | undefined

  constructor(world: World, network: SimulatedNetwork, options: SimulatedNodeOptions) {
    this.#name = options.name
    this.#world = world
    this.#network = network
    this.#options = options
    this.version = options.version
    this.program = options.program
    this.disk = new SimulatedDisk(world, options.name)
    this.store = new SimulatedStore(world, options.name)
  }

  get name(): string {
    return this.#name
  }

  /** What was done to its disk that no node can make good again; undefined: nothing. */
  get lost(): string | undefined {
    return this.#lost
  }

  /** How it is missing from now on; undefined: it is there. */
  get away(): Absence | undefined {
    return this.#away
  }

  /** When it was last lost or went, in virtual ms. */
  get goneAt(): number {
    return this.#goneAt
  }

  /** Why it ended itself, the last time it did. */
  get fault(): Error | undefined {
    return this.#fault
  }

  /**
   * From now on its disk is not what its last life left: it may refuse to start, or others may
   * refuse it, and nobody may need it to get on.
   */
  lose(what: string): void {
    this.#lost ??= what
    this.#goneAt = this.#world.now
    this.#options.onLost?.(this)
  }

  /** From now on it is missing: nobody may need it to get on. */
  leave(absence: Absence): void {
    this.#away = absence
    if (absence !== 'removed') this.#goneAt = this.#world.now
  }

  /**
   * It gets an empty disk, which knows nothing of the cluster, and is asked to join one from then
   * on: who forms another on it, with others that are new, has two. Requires: it is down.
   */
  wipe(): void {
    this.#isFirst = false
    this.disk.restore(new Map())
    this.store.restore(new Map())
  }

  /**
   * Whoever was here never comes back: on an empty disk another node starts next time, at the same
   * address, with the id `name`. Requires: it is down.
   */
  replace(name = `${this.#name}b`): void {
    this.wipe()
    this.#options.onLost?.(this)
    this.#goneAt = this.#world.now
    this.#name = name
    this.#boots = 0
    this.#lost = undefined
    this.#away = undefined
  }

  /** Its failure domain; empty: none. */
  get zone(): string {
    return this.#options.zone ?? ''
  }

  /** How often it was started. */
  get boots(): number {
    return this.#boots
  }

  /** Whether it should be up: it is not missing, and no spare machine that nobody ever started. */
  get isDue(): boolean {
    return this.#away === undefined && (this.#boots > 0 || !this.#isFirst)
  }

  /** Undefined while it is down. */
  get machine(): NodeServer | undefined {
    return this.#machine
  }

  get life(): Life | undefined {
    return this.#life
  }

  /** Sets the clock of its machine, for the next processes too. */
  setClock(ms: number): void {
    this.#wallShiftMs += ms
    this.#life?.shiftWall(ms)
  }

  /** Its machine starts again, and counts from there how long it runs. Requires: it is down. */
  restartMachine(): void {
    this.#machineBoots++
  }

  boot(): void {
    runInLife(() => this.#boot())
  }

  /** Stops as a signal makes it; then the process is gone. Requires: it runs. */
  stop(): void {
    const machine = this.#machine
    runInLife(() =>
      machine?.stop(() => {
        if (this.#machine === machine) this.kill(false)
      })
    )
  }

  /**
   * Kills it right after change number `count` of its disk from now on; then calls `dead`.
   */
  killAfterChange(count: number, power: boolean, dead: () => void): void {
    this.disk.dieAfter(count, () => {
      this.kill(power)
      dead()
    })
  }

  #boot(): void {
    this.#boots++
    const life = this.#world.life(`${this.name}.${this.#boots}`, this.clockRate)
    this.#life = life
    life.shiftWall(this.#wallShiftMs)
    const fatal = (fault: Error): void => {
      this.#fault = fault
      this.kill(life.random.fork('end').below(2) === 0)
      this.#options.onFatal(this, fault)
    }
    try {
      this.#start(life, fatal)
    } catch (error) {
      if (!(error instanceof DiskFault || (error instanceof Error && isPermanentFault(error)))) {
        throw error
      }
      fatal(error)
    }
  }

  #start(life: Life, fatal: (fault: Error) => void): void {
    this.disk.attach(life)
    this.store.attach(life)
    const { neighbours, limits, stateLimits, observer, forming: first } = this.#options
    const isAsFirst = this.#isFirst || this.#options.keepsFlags === true
    const seeds = (isAsFirst ? undefined : neighbours) ?? this.#options.seeds
    const forming = { ...first, bootstrap: isAsFirst && first.bootstrap }
    const { logger = silentLogger, slowMs = 0 } = this.#options
    const address = addressOf(this.#options.at ?? this.#options.name)
    const transport = this.#network.endpoint(life, this.name, 'node', address)
    const { clock, timers, random } = life
    this.#machine = new (this.program ?? NodeServer)({
      transport,
      clock,
      boot: { id: this.#machineBoots, uptimeAtStartMs: 0 },
      timers,
      random,
      disk: this.disk,
      store: this.store,
      logger,
      limits: { ...NODE_LIMITS, ...ENDLESS_DISK, ...limits },
      stateLimits,
      seeds,
      formation: forming,
      version: this.version,
      http: this.http,
      zone: this.zone,
      slowMs,
      observer: observer?.(this),
      onRemoved: (reason) => this.#machine?.stop(() => fatal(reason)),
      fatal
    })
    this.#machine.start()
  }

  /** Ends the process at once. A `power` cut may take what was not synced; a mere kill does not. */
  kill(power = true): void {
    const life = this.#life
    if (life === undefined) return
    this.#life = undefined
    this.#machine = undefined
    life.end()
    this.#network.killed(life)
    const random = this.#world.random.fork(`crash ${this.name} ${this.#boots}`)
    if (power) this.disk.crash(random)
    else this.disk.kill()
    this.store.crash(random)
  }
}

export type Absence = Blow | 'removed'
