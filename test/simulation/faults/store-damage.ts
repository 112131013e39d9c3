import { unreachable } from '../../../src/base/platform/assert.ts'
import { DiskFault } from '../../../src/base/platform/disk.ts'
import type { Random } from '../../../src/base/platform/random.ts'
import { Malformed } from '../../../src/base/protocol/bytes.ts'
import { isReplayable } from '../../../src/core/recovery/replayability.ts'
import { isPermanentFault } from '../../../src/core/runtime/fault-guard.ts'
import { LOG_END_KEY, readRecord } from '../../../src/core/runtime/node-records.ts'
import { isSealedRow } from '../../../src/core/state/keys/keys.ts'
import { DATA_PREFIX } from '../../../src/core/state/rows/row-keys.ts'
import { LogCorrupt } from '../../../src/core/storage/errors.ts'
import { decodeReference } from '../../../src/core/storage/layout/reference.ts'
import {
  ALL_STATES,
  KEY_INDEX_PREFIX,
  prefixRange,
  subKeyOf
} from '../../../src/core/storage/layout/store-keys.ts'
import { isValueFile, valueFileName } from '../../../src/core/storage/values/value-files.ts'
import { between, pick, shuffled } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { damageRow, storeKeyOf } from '../storage/row-damage.ts'
import { storedRowsOf, TYPES_WITH_ROWS } from './entry-rows.ts'
import type { DurationRange, FaultContext } from './fault.ts'
import { restartIfDown } from './process.ts'
import type { Redundancy } from './redundancy.ts'

const NAMES = ['entry-rows', 'index-block', 'record-block', 'log-after-collection'] as const
type StoreDamageName = (typeof NAMES)[number]

const PAUSE_MS: DurationRange = [300, 3_000]
const ARMED_MS: DurationRange = [1_000, 5_000]
const DOWNTIME_MS: DurationRange = [20, 2_000]
/** The entry is applied and answered by then, but seldom flushed. */
const CRASH_MS: DurationRange = [0, 30]
const POLL_MS = 20
const BLOCK_ROWS_MAX = 12
const DAMAGED_ROWS_MAX = 8

/** Another fault may have damaged what `read` needs. */
function unlessDamaged<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch (error) {
    if ([DiskFault, LogCorrupt, Malformed].some((kind) => error instanceof kind)) return undefined
    throw error
  }
}

/**
 * Damages the state store where a node is about to rely on it:
 *
 * - `entry-rows`: the rows of a committed entry, before it is applied or applied again;
 * - `index-block`: a block of the key index, which hides its entries;
 * - `record-block`: a block of records, which hides them from lookups;
 * - `log-after-collection`: LevelDB's write-ahead log, once a value file has been deleted.
 *
 * None of these may end a node. Those that no single node can repair need other replicas.
 */
export class StoreDamage {
  readonly kinds: readonly StoreDamageName[]
  count = 0
  readonly #cluster: SimulatedCluster
  readonly #redundancy: Redundancy
  readonly #random: Random
  readonly #process: Process
  readonly #later: FaultContext['later']
  /** The value files of each process at the last poll. Undefined once its disk has been full. */
  readonly #valueFiles = new WeakMap<Process, readonly string[] | undefined>()
  #isLogArmed = false
  #isStopped = false

  constructor({ cluster, later }: FaultContext, redundancy: Redundancy) {
    this.#cluster = cluster
    this.#redundancy = redundancy
    this.#later = later
    this.#random = cluster.sim.random.fork('store damage')
    this.#process = cluster.sim.spawn('store damage')
    const isEnabled = this.#random.below(2) === 0
    this.kinds = isEnabled ? NAMES.filter(() => this.#random.below(2) === 0) : []
  }

  start(): void {
    if (this.kinds.length > 0) this.#schedule()
    if (this.kinds.includes('log-after-collection')) this.#pollValueFiles()
  }

  stop(): void {
    this.#isStopped = true
    for (const node of this.#cluster.nodes) {
      const { name, diskLoss, fault, absence } = node
      const isMine = NAMES.some((one) => one === diskLoss) && absence === undefined
      if (
        isMine &&
        fault !== undefined &&
        isPermanentFault(fault) &&
        !this.#cluster.isRemoved(node)
      )
        throw new Violation(`${name} exited after the damage ${diskLoss}: ${fault.message}`)
    }
  }

  #after(ms: number, label: string, run: () => void): void {
    this.#cluster.sim.schedule(this.#process, ms, label, () => {
      if (!this.#isStopped) run()
    })
  }

  #schedule(): void {
    this.#after(between(this.#random, PAUSE_MS), 'next store damage', () => {
      const name = pick(this.#random, this.kinds)
      const node = pick(this.#random, this.#cluster.intactNodes)
      if (name === 'entry-rows') this.#armEntries()
      else if (name === 'log-after-collection') this.#isLogArmed = true
      else if (name === 'index-block' || name === 'record-block') this.#damageBlock(node, name)
      else unreachable(name)
      this.#schedule()
    })
  }

  #onInjected(node: SimulatedNode, name: StoreDamageName): void {
    this.count++
    this.#cluster.invariants.hasDamage = true
    this.#cluster.sim.trace(`${name} ${node.name}`)
  }

  #damageBlock(node: SimulatedNode, name: 'index-block' | 'record-block'): void {
    const { store, server } = node
    if (server === undefined || server.stopping || !store.blocks.isConfirmed) return
    const isOfRecords = name === 'record-block'
    const replica = pick(this.#random, [...server.nodeReplicas.replicas()])
    if (isOfRecords && !(replica?.hasState && this.#redundancy.canLose([node]))) return
    const prefix = isOfRecords ? storeKeyOf(node, replica.group, DATA_PREFIX) : KEY_INDEX_PREFIX
    const keys = store.all(prefixRange(prefix)).map(([key]) => key)
    if (keys.length === 0) return
    const first = this.#random.below(keys.length)
    store.hideBlock(keys.slice(first, first + 1 + this.#random.below(BLOCK_ROWS_MAX)))
    if (isOfRecords) node.markDiskLost(name, 'store')
    this.#onInjected(node, name)
  }

  /** Waits for the next entry of some kinds, so that the frequent kinds do not take every turn. */
  #armEntries(): void {
    const types = TYPES_WITH_ROWS.filter(() => this.#random.below(3) === 0)
    const isReplayed = this.#random.below(2) === 0
    const disarm = this.#cluster.steps.beforeApply((node, log, entry) => {
      if (!this.#cluster.intactNodes.includes(node)) return
      const all = storedRowsOf(node, log, entry, types)
      if (all.length === 0) return
      const rows = shuffled(this.#random, all).slice(0, DAMAGED_ROWS_MAX)
      // A running node notices damage only in the rows that have a hash of their own.
      const sealed = rows.filter((key) => isSealedRow(subKeyOf(key)))
      if (isReplayed || this.#damageRows(node, sealed)) disarm()
      if (!isReplayed) return
      this.#after(between(this.#random, CRASH_MS), 'crash after an entry', () => {
        if (!this.#cluster.intactNodes.includes(node)) return
        node.kill(this.#random.below(2) === 0)
        this.#damageRows(node, rows)
        this.#later(DOWNTIME_MS, 'damaged rows', () => restartIfDown(node))
      })
    })
    this.#later(ARMED_MS, 'wait for an entry', disarm)
  }

  /** A node whose replicas may be the only ones gets damage that it can correct by itself. */
  #damageRows(node: SimulatedNode, keys: readonly Uint8Array[]): boolean {
    const { store, disk } = node
    const mayLose = this.#redundancy.canLose([node])
    let isDone = false
    for (const key of new Map(keys.map((one) => [one.join(), one])).values()) {
      const row = store.get(key)
      if (row === undefined || row.length === 0) continue
      const at = decodeReference(key, row)
      if (mayLose) damageRow(node, key, 'value')
      else if (at === undefined || !isSealedRow(subKeyOf(key))) continue
      // The same bit, so that a second fault does not add to the first.
      else disk.flipBit(valueFileName(at.file), 8 * (at.offset + at.length) - 1)
      isDone = true
    }
    if (isDone && mayLose) node.markDiskLost('entry-rows', 'store')
    if (isDone) this.#onInjected(node, 'entry-rows')
    return isDone
  }

  #pollValueFiles(): void {
    this.#after(POLL_MS, 'poll the value files', () => this.#pollValueFiles())
    for (const node of this.#cluster.intactNodes) {
      const { process, server, disk } = node
      if (process === undefined || server === undefined) continue
      const before = this.#valueFiles.has(process) ? this.#valueFiles.get(process) : []
      // A full disk gets its space back first.
      const isExempt = before === undefined || server.diskMonitor.level === 'full'
      const names = disk.list().filter(isValueFile)
      this.#valueFiles.set(process, isExempt ? undefined : names)
      if (!isExempt && this.#isLogArmed && before.some((name) => !names.includes(name)))
        this.#damageLog(node)
    }
  }

  /** The start of a real node drops the damaged batch and all later ones (store-rollback.ts). */
  #damageLog(node: SimulatedNode): void {
    const { name, store, disk } = node
    this.#isLogArmed = false
    node.kill(this.#random.below(2) === 0)
    this.#later(DOWNTIME_MS, 'damaged write-ahead log', () => restartIfDown(node))
    const logEnd = unlessDamaged(() => readRecord(store, LOG_END_KEY, 1)?.[0] ?? 0)
    if (logEnd === undefined) return
    const disks = { logDisk: disk, valueDisk: disk }
    const losesNothing = () => unlessDamaged(() => isReplayable(store, disks, logEnd)) === true
    if (!store.rollBack(this.#random, losesNothing)) return
    this.#onInjected(node, 'log-after-collection')
    for (const [key, row] of store.all(ALL_STATES)) {
      const file = decodeReference(key, row)?.file
      if (file !== undefined && disk.size(valueFileName(file)) < 0)
        throw new Violation(`${name} has deleted ${valueFileName(file)}, which a rollback needs`)
    }
  }
}
