import { DiskFault } from '../platform/disk.ts'
import { isError } from '../platform/errors.ts'
import { type Logger, silentLogger } from '../platform/logger.ts'
import type { ReplicaObserver } from '../replication/ports.ts'
import type { FormationOptions } from '../server/cluster/membership.ts'
import { isPermanentFault } from '../server/fault-guard.ts'
import { NODE_LIMITS, type NodeLimits } from '../server/limits.ts'
import { NodeServer } from '../server/node.ts'
import type { StateLimits } from '../state/state-machine.ts'
import { SimulatedDisk } from './disk.ts'
import type { PermanentFault } from './faults/process.ts'
import type { SimulatedNetwork } from './network.ts'
import { type Process, runInProcess, type Simulator } from './simulator.ts'
import { SimulatedStore } from './state-store.ts'

export interface SimulatedNodeOptions {
  /** Its PeerId: letters and digits. */
  readonly name: string
  /** Its address is that of a node of this name. Default: its own. */
  readonly at?: string
  readonly zone?: string
  readonly seeds: readonly string[]
  /** Seeds of those who start here later, as other nodes. Default: the same. */
  readonly replacementSeeds?: readonly string[]
  readonly formation: FormationOptions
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
  readonly onDiskLost?: (node: SimulatedNode) => void
  /** The node ended itself. Not for kills. */
  readonly onFatal: (node: SimulatedNode, fault: Error) => void
}

/** A disk without a bound is never low, and a reserve on it would be only memory. */
const UNLIMITED_DISK = { diskReserveBytes: 0, flushOverheadBytes: 0 } as const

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
  readonly #sim: Simulator
  readonly #network: SimulatedNetwork
  readonly #options: SimulatedNodeOptions
  #process: Process | undefined
  #server: NodeServer | undefined
  #boots = 0
  #machineBoots = 1
  #wallShiftMs = 0
  #name: string
  #diskLoss: string | undefined
  #absence: Absence | undefined
  #goneAt = Number.NEGATIVE_INFINITY
  #hasOriginalDisk = true
  #fault: Error | undefined

  constructor(sim: Simulator, network: SimulatedNetwork, options: SimulatedNodeOptions) {
    this.#name = options.name
    this.#sim = sim
    this.#network = network
    this.#options = options
    this.version = options.version
    this.program = options.program
    this.disk = new SimulatedDisk(sim, options.name)
    this.store = new SimulatedStore(sim, options.name)
  }

  get name(): string {
    return this.#name
  }

  /** What was done to its disk that no node can make good again; undefined: nothing. */
  get diskLoss(): string | undefined {
    return this.#diskLoss
  }

  /** How it is missing from now on; undefined: it is there. */
  get absence(): Absence | undefined {
    return this.#absence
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
  markDiskLost(reason: string): void {
    this.#diskLoss ??= reason
    this.#goneAt = this.#sim.now
    this.#options.onDiskLost?.(this)
  }

  /** From now on it is missing: nobody may need it to get on. */
  markAbsent(absence: Absence): void {
    this.#absence = absence
    if (absence !== 'removed') this.#goneAt = this.#sim.now
  }

  /**
   * It gets an empty disk, which knows nothing of the cluster, and is asked to join one from then
   * on: who forms another on it, with others that are new, has two. Requires: it is down.
   */
  wipe(): void {
    this.#hasOriginalDisk = false
    this.disk.restore(new Map())
    this.store.restore(new Map())
  }

  /**
   * Whoever was here never comes back: on an empty disk another node starts next time, at the same
   * address, with the id `name`. Requires: it is down.
   */
  replace(name = `${this.#name}b`): void {
    this.wipe()
    this.#options.onDiskLost?.(this)
    this.#goneAt = this.#sim.now
    this.#name = name
    this.#boots = 0
    this.#diskLoss = undefined
    this.#absence = undefined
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
  get shouldRun(): boolean {
    return this.#absence === undefined && (this.#boots > 0 || !this.#hasOriginalDisk)
  }

  /** Undefined while it is down. */
  get server(): NodeServer | undefined {
    return this.#server
  }

  get process(): Process | undefined {
    return this.#process
  }

  /** Sets the clock of its machine, for the next processes too. */
  setClock(ms: number): void {
    this.#wallShiftMs += ms
    this.#process?.shiftWall(ms)
  }

  /** Its machine starts again, and counts from there how long it runs. Requires: it is down. */
  restartMachine(): void {
    this.#machineBoots++
  }

  boot(): void {
    runInProcess(() => this.#boot())
  }

  /** Stops as a signal makes it; then the process is gone. Requires: it runs. */
  stop(): void {
    const server = this.#server
    runInProcess(() =>
      server?.stop(() => {
        if (this.#server === server) this.kill(false)
      })
    )
  }

  /**
   * Kills it right after change number `count` of its disk from now on; then calls `dead`.
   */
  killAfterChange(count: number, powerLoss: boolean, onKilled: () => void): void {
    this.disk.dieAfter(count, () => {
      this.kill(powerLoss)
      onKilled()
    })
  }

  #boot(): void {
    this.#boots++
    const process = this.#sim.spawn(`${this.name}.${this.#boots}`, this.clockRate)
    this.#process = process
    process.shiftWall(this.#wallShiftMs)
    const fatal = (fault: Error): void => {
      this.#fault = fault
      this.kill(process.random.fork('end').below(2) === 0)
      this.#options.onFatal(this, fault)
    }
    try {
      this.#start(process, fatal)
    } catch (error) {
      if (!(error instanceof DiskFault || (isError(error) && isPermanentFault(error)))) {
        throw error
      }
      fatal(error)
    }
  }

  #start(process: Process, fatal: (fault: Error) => void): void {
    this.disk.attach(process)
    this.store.attach(process)
    const { replacementSeeds, limits, stateLimits, observer, formation: first } = this.#options
    const hasOriginalFlags = this.#hasOriginalDisk || this.#options.keepsFlags === true
    const seeds = (hasOriginalFlags ? undefined : replacementSeeds) ?? this.#options.seeds
    const formation = { ...first, bootstrap: hasOriginalFlags && first.bootstrap }
    const { logger = silentLogger, slowMs = 0 } = this.#options
    const address = addressOf(this.#options.at ?? this.#options.name)
    const transport = this.#network.endpoint(process, this.name, 'node', address)
    const { clock, timers, random } = process
    this.#server = new (this.program ?? NodeServer)({
      transport,
      clock,
      boot: { id: this.#machineBoots, uptimeAtStartMs: 0 },
      timers,
      random,
      disk: this.disk,
      store: this.store,
      logger,
      limits: { ...NODE_LIMITS, ...UNLIMITED_DISK, ...limits },
      stateLimits,
      seeds,
      formation,
      version: this.version,
      http: this.http,
      zone: this.zone,
      slowMs,
      observer: observer?.(this),
      onRemoved: (reason) => this.#server?.stop(() => fatal(reason)),
      fatal
    })
    this.#server.start()
  }

  /** Ends the process at once. A `power` cut may take what was not synced; a mere kill does not. */
  kill(powerLoss = true): void {
    const process = this.#process
    if (process === undefined) return
    this.#process = undefined
    this.#server = undefined
    process.end()
    this.#network.onKilled(process)
    const random = this.#sim.random.fork(`crash ${this.name} ${this.#boots}`)
    if (powerLoss) this.disk.crash(random)
    else this.disk.kill()
    this.store.crash(random)
  }
}

export type Absence = PermanentFault | 'removed'
