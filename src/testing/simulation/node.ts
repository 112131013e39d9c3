import { DiskFault, type Origin } from '../../base/platform/disk.ts'
import { isError } from '../../base/platform/errors.ts'
import { type Logger, silentLogger } from '../../base/platform/logger.ts'
import { measureNothing } from '../../base/platform/resource-usage.ts'
import type { ReplicaObserver } from '../../core/replication/ports.ts'
import { isPermanentFault } from '../../core/runtime/fault-guard.ts'
import { NODE_LIMITS, type NodeLimits } from '../../core/runtime/limits.ts'
import type { AccessDeps, NodeDeps } from '../../core/runtime/ports.ts'
import { NodeServer } from '../../core/server/node.ts'
import { isValueFile } from '../../core/storage/values/value-files.ts'
import type { LoadRedis } from '../../interfaces/redis/feature.ts'
import { RedisService } from '../../interfaces/redis/service.ts'
import { addFeatures, type Features } from '../../node/features.ts'
import { ClockObserver } from './clock-observer.ts'
import { SimulatedDisk } from './disk.ts'
import type { SimulatedNetwork } from './network.ts'
import { PageCache } from './page-cache.ts'
import { SimulatedWorkers } from './redis-workers.ts'
import { type Process, runInProcess, type Simulator } from './simulator.ts'
import { SimulatedStore } from './state-store.ts'

/** Whether a fault may have changed any file of a node, or only rows of its store. */
export type LossExtent = 'disk' | 'store'

export interface SimulatedNodeOptions
  extends Pick<NodeDeps, 'seeds' | 'formation' | 'version' | 'stateLimits'> {
  /** The peer id: letters and digits. */
  readonly name: string
  /** The name from which the listen address is derived. Default: `name`. */
  readonly at?: string
  readonly zone?: string
  /** The first name of the first node on the same machine. Default: `name`. */
  readonly machine?: string
  /** The seeds to use after the disk is wiped. Default: `seeds`. */
  readonly replacementSeeds?: readonly string[]
  readonly program?: typeof NodeServer | undefined
  /** Keep `seeds` and the bootstrap flag after the disk is wiped. Default: false. */
  readonly keepsFlags?: boolean
  readonly limits: Partial<NodeLimits>
  /** Creates the observer each time the node starts. */
  readonly observer?: ((node: SimulatedNode) => ReplicaObserver) | undefined
  readonly logger?: Logger | undefined
  readonly slowMs?: number | undefined
  readonly onDiskLost?: (node: SimulatedNode, extent?: LossExtent) => void
  /** Called when the node exits by itself, but not when it is killed. */
  readonly onFatal: (node: SimulatedNode, fault: Error) => void
}

/** Limits for a disk of unlimited size. Reserving space on such a disk would only waste memory. */
const UNLIMITED_DISK = { diskReserveBytes: 0, flushOverheadBytes: 0 } as const

type Absence = PermanentFault | 'removed'

/** The ways in which a node with an intact disk can be permanently unavailable. */
export const ABSENCES = ['dead', 'paused', 'cut-off', 'deaf', 'mute', 'hung-disk'] as const
export type PermanentFault = (typeof ABSENCES)[number]

const loadRedis =
  (node: SimulatedNode): LoadRedis =>
  (onLoaded) =>
    onLoaded((deps) => {
      const workers = new SimulatedWorkers(deps, () => node.workerDelayMs)
      return new RedisService(deps, { measure: measureNothing, workers })
    })

export const addressOf = (name: string): string => `/sim/${name}`

/** A simulated machine: a disk, a state store, and the NodeServer that currently runs on them. */
export class SimulatedNode {
  readonly disk: SimulatedDisk
  readonly store: SimulatedStore
  /** Clock speed relative to virtual time. A change takes effect at the next boot. */
  clockRate = 1
  /** How much longer each job of a Redis worker takes. */
  workerDelayMs = 0
  /** The number of requests to remove this node that were not refused. */
  removalRequests = 0
  /** The highest supported protocol version. Default: the latest. */
  version: number | undefined
  /** See NodeDeps. */
  initialClusterVersion: number | undefined
  /** The server class to run. Default: the NodeServer of this build. */
  program: typeof NodeServer | undefined
  /** The features of the running server. */
  features: Features | undefined
  http = ''
  /** Supplies the client address and the audit log each time the node starts. */
  access: ((process: Process) => AccessDeps) | undefined
  /** Whether a power cut changes the boot id, so that the node has to learn the time again. */
  rebootsAfterPowerLoss = false
  /** Whether the files on the disk are copies, rather than the originals or a disk image. */
  hasCopiedFiles = false
  readonly clockObserver: ClockObserver
  readonly #sim: Simulator
  readonly #network: SimulatedNetwork
  readonly #options: SimulatedNodeOptions
  #process: Process | undefined
  #server: NodeServer | undefined
  #boots = 0
  #machineBoots = 1
  #wallShiftMs = 0
  #wasClockSet = false
  #name: string
  #diskLoss: string | undefined
  #absence: Absence | undefined
  #hasOriginalDisk = true
  #fault: Error | undefined

  constructor(sim: Simulator, network: SimulatedNetwork, options: SimulatedNodeOptions) {
    this.#name = options.name
    this.#sim = sim
    this.#network = network
    this.#options = options
    this.version = options.version
    this.program = options.program
    this.clockObserver = new ClockObserver(sim)
    const pageCache = new PageCache(() => sim.now, sim.random.fork(`page cache ${options.name}`))
    const otherBytes = (): number => this.#valueFileBytes
    this.disk = new SimulatedDisk(sim, options.name, { pageCache })
    this.store = new SimulatedStore(sim, options.name, { otherBytes, pageCache })
  }

  get #valueFileBytes(): number {
    const files = this.disk.list().filter(isValueFile)
    return files.reduce((sum, name) => sum + this.disk.size(name), 0)
  }

  get name(): string {
    return this.#name
  }

  /** The fault that permanently damaged the disk, if any. */
  get diskLoss(): string | undefined {
    return this.#diskLoss
  }

  get absence(): Absence | undefined {
    return this.#absence
  }

  get fault(): Error | undefined {
    return this.#fault
  }

  /** Records disk damage. From now on the node may refuse to start or be rejected by its peers. */
  markDiskLost(reason: string, extent?: LossExtent): void {
    this.#diskLoss ??= reason
    this.#options.onDiskLost?.(this, extent)
  }

  /** Records that the node is permanently unavailable. The cluster must progress without it. */
  markAbsent(absence: Absence): void {
    this.#absence = absence
  }

  /**
   * Empties the disk; the node must be down. By default the node then restarts without the
   * bootstrap flag, so that it does not form a second cluster.
   */
  wipe(): void {
    this.#hasOriginalDisk = false
    this.hasCopiedFiles = false
    this.disk.restore(new Map())
    this.store.restore(new Map())
  }

  /** Wipes the disk and gives the node a new id at the same address. The node must be down. */
  replace(name = `${this.#name}b`): void {
    this.wipe()
    this.#options.onDiskLost?.(this)
    this.#name = name
    this.#boots = 0
    this.#diskLoss = undefined
    this.#absence = undefined
    this.removalRequests = 0
  }

  get zone(): string {
    return this.#options.zone ?? ''
  }

  get machine(): string {
    return this.#options.machine ?? this.name
  }

  get boots(): number {
    return this.#boots
  }

  /**
   * False if the node was removed, has failed permanently, or is a spare that was never started.
   */
  get shouldRun(): boolean {
    return this.#absence === undefined && (this.#boots > 0 || !this.#hasOriginalDisk)
  }

  get server(): NodeServer | undefined {
    return this.#server
  }

  get process(): Process | undefined {
    return this.#process
  }

  get wasClockSet(): boolean {
    return this.#wasClockSet
  }

  /** Shifts the wall clock by `ms`. The shift survives restarts. */
  setClock(ms: number): void {
    this.#wallShiftMs += ms
    this.#wasClockSet = true
    this.#process?.shiftWall(ms)
  }

  /** Simulates a reboot of the operating system by changing the boot id. The node must be down. */
  restartMachine(): void {
    this.#machineBoots++
  }

  boot(): void {
    runInProcess(() => this.#boot())
  }

  stop(): void {
    const server = this.#server
    runInProcess(() =>
      server?.stop(() => {
        if (this.#server === server) this.kill(false)
      })
    )
  }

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

  #origin(): Origin {
    return {
      isCopy: this.hasCopiedFiles,
      renew: (done) => {
        this.hasCopiedFiles = false
        done(undefined)
      }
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
    transport.onDeliver = (frame) => this.clockObserver.onFrame(frame)
    const { clock, timers, random } = process
    this.#server = new (this.program ?? NodeServer)({
      transport,
      clock,
      boot: { id: this.#machineBoots, uptimeAtStartMs: 0 },
      busyMs: () => process.busyMs(),
      timers,
      random,
      disk: this.disk,
      store: this.store,
      valueDisk: this.disk,
      origin: this.#origin(),
      logger,
      limits: { ...NODE_LIMITS, ...UNLIMITED_DISK, ...limits },
      stateLimits,
      seeds,
      formation,
      version: this.version,
      initialClusterVersion: this.initialClusterVersion,
      http: this.http,
      access: this.access?.(process),
      zone: this.zone,
      machine: this.machine === this.name ? undefined : this.machine,
      slowMs,
      observer: observer?.(this),
      onRemoved: (reason) => this.#server?.stop(() => fatal(reason)),
      fatal
    })
    // The features of this build do not fit the server of another.
    if (this.program === undefined) this.features = addFeatures(this.#server, loadRedis(this))
    this.clockObserver.onStart(this.#server)
    this.#server.start()
  }

  /** Kills the process. Unsynced log data is at risk only with `powerLoss`. */
  kill(powerLoss = true): void {
    const process = this.#process
    if (process === undefined) return
    this.clockObserver.onKill()
    this.#process = undefined
    this.#server = undefined
    this.features = undefined
    process.end()
    this.#network.onKilled(process)
    const random = this.#sim.random.fork(`crash ${this.name} ${this.#boots}`)
    if (powerLoss) this.disk.crash(random)
    else this.disk.kill()
    this.store.crash(random)
    if (powerLoss && this.rebootsAfterPowerLoss) this.restartMachine()
  }
}
