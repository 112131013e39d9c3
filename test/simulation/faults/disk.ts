import type { Random } from '../../../src/base/platform/random.ts'
import { DATA_PREFIX } from '../../../src/core/state/rows/row-keys.ts'
import { subKeyOf } from '../../../src/core/storage/layout/store-keys.ts'
import { isValueFile } from '../../../src/core/storage/values/value-files.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { type FileRange, verifiableRanges } from '../../support/simulation/disk-state.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { refuseWrites } from './disk-space.ts'
import type { DurationRange } from './fault.ts'
import { flipCorrectableBit, spoilCoveredSector } from './log-records.ts'
import { OldImage } from './old-image.ts'
import { restartIfDown } from './process.ts'
import type { Redundancy } from './redundancy.ts'

const TRANSIENT = ['full-disk', 'quota', 'flip-logs', 'spoil-logs'] as const
/** Faults from which a node may not recover. They affect at most a minority of each group. */
const PERMANENT = [
  'rot-log',
  'rot-log-awake',
  'cut-log',
  'rot-file',
  'rot-store-log',
  'rot-store',
  'rot-store-awake',
  'rot-value',
  'old-image',
  'wipe',
  'new-node'
] as const
const NAMES = [...TRANSIENT, ...PERMANENT] as const
type DiskFaultName = (typeof NAMES)[number]
/** Faults that are applied while the node is down. */
type AtRest = Exclude<
  DiskFaultName,
  | (typeof TRANSIENT)[number]
  | 'old-image'
  | 'new-node'
  | 'rot-log-awake'
  | 'rot-store-awake'
  | 'rot-value'
>
/** Faults that a node must detect at startup. */
const MUST_DETECT: ReadonlySet<DiskFaultName> = new Set(['rot-log', 'cut-log'])

const SECTOR_BYTES = 512
const READ_MS = [0, 1, 5, 30] as const
const PAUSE_MS = [200, 4_000] as const
const FULL_MS = [200, 4_000] as const
const DOWNTIME_MS = [50, 4_000] as const
/** How long the `old-image` fault waits before each attempt to restore its copy. */
const IMAGE_AGE_MS = [300, 3_000] as const
const BLIND_MS = [2_000, 8_000] as const
/** Files that are replaced atomically. */
const SMALL_FILES = ['identity.json', 'cluster-map', 'founding-map'] as const

/**
 * Injects disk faults other than crashes: full disks, bit rot, truncation, rollback to an old
 * image, and replacement. A node that lost durable data must repair it, stop, or be rejected by its
 * peers, and must never serve wrong data.
 */
export class DiskFaults {
  readonly kinds: readonly DiskFaultName[]
  readonly counts = new Map<DiskFaultName, number>()
  readonly #cluster: SimulatedCluster
  readonly #redundancy: Redundancy
  readonly #random: Random
  readonly #process: Process
  readonly #undo = new Set<() => void>()
  #stopped = false

  constructor(cluster: SimulatedCluster, redundancy: Redundancy) {
    this.#cluster = cluster
    this.#redundancy = redundancy
    this.#random = cluster.sim.random.fork('disk faults')
    this.#process = cluster.sim.spawn('disk faults')
    const isEnabled = this.#random.below(2) === 0
    this.kinds = isEnabled ? NAMES.filter(() => this.#random.below(3) === 0) : []
  }

  get count(): number {
    let count = 0
    for (const one of this.counts.values()) count += one
    return count
  }

  start(): void {
    this.#evictCaches()
    this.#scheduleFault()
  }

  /** In half of the seeds, most nodes must read their rows from a slow disk, to the end. */
  #evictCaches(): void {
    const random = this.#cluster.sim.random.fork('cold reads')
    if (random.below(2) === 0) return
    for (const { store } of this.#cluster.nodes) store.pageCache.readMs = pick(random, READ_MS)
  }

  #scheduleFault(): void {
    if (this.kinds.length === 0) return
    this.#after(PAUSE_MS, 'next disk fault', () => {
      if (this.#stopped) return
      const name = pick(this.#random, this.kinds)
      if (this.#inject(name)) this.#count(name)
      this.#scheduleFault()
    })
  }

  stop(): void {
    this.#stopped = true
    for (const undo of [...this.#undo]) undo()
    for (const { name, diskLoss, server } of this.#cluster.nodes) {
      if (diskLoss !== 'wipe' || [...(server?.nodeReplicas.replicas() ?? [])].length === 0) continue
      throw new Violation(`${name} hosts replicas although its disk was wiped`)
    }
  }

  /** Returns false if the fault was skipped or deferred. */
  #inject(name: DiskFaultName): boolean {
    const node = pick(this.#random, this.#cluster.intactNodes)
    if (name === 'full-disk') return this.#fill(node)
    if (name === 'quota') return this.#refuseWrites(node)
    if (name === 'flip-logs') return this.#damageLogs(flipCorrectableBit)
    if (name === 'spoil-logs') return this.#damageLogs(spoilCoveredSector)
    if (!this.#redundancy.canLose([node])) return false
    switch (name) {
      case 'rot-log-awake':
        return this.#damage(node, name, () =>
          this.#corruptLog(node, verifiableRanges(node).recorded)
        )
      case 'rot-store-awake':
        // Corrupt only values, because a running node cannot detect a corrupted key.
        return this.#damage(node, name, () =>
          node.store.damageTable(this.#random, ['value', 'unreadable'], isRecordOfKey)
        )
      case 'rot-value':
        return this.#damage(node, name, () => this.#corruptValueFile(node))
      case 'old-image':
        return this.#scheduleRollback(node)
      case 'new-node':
        node.kill()
        node.replace()
        this.#later(DOWNTIME_MS, () => restartIfDown(node))
        return true
      default:
        return this.#damageAtRest(node, name, () => this.#damageDown(node, name))
    }
  }

  /** Damages the disk of a node that is down. Returns whether it did. */
  #damageDown(node: SimulatedNode, name: AtRest): boolean {
    switch (name) {
      case 'rot-log':
        return this.#corruptDurableLog(node)
      case 'cut-log':
        return this.#truncateLog(node)
      case 'rot-file':
        return this.#corruptFile(node)
      case 'rot-store-log':
        return this.#corruptStoreLog(node)
      case 'rot-store':
        return node.store.damageTable(this.#random)
      case 'wipe':
        // The node will restart with an empty disk but its old node id.
        node.wipe()
        return true
    }
  }

  #count(name: DiskFaultName): void {
    this.counts.set(name, (this.counts.get(name) ?? 0) + 1)
  }

  #fill(node: SimulatedNode): boolean {
    const { disk, store } = node
    let usedBytes = 0
    for (const bytes of disk.image().values()) usedBytes += bytes.length
    disk.bytesMax = usedBytes + this.#random.below(4_096)
    // Value files lie beside the store, so it must report the space that is left for them.
    if (disk.list().some(isValueFile)) store.sharedDisk = disk
    this.#later(FULL_MS, () => {
      disk.bytesMax = Number.POSITIVE_INFINITY
      store.sharedDisk = undefined
      restartIfDown(node)
    })
    return true
  }

  #refuseWrites(node: SimulatedNode): boolean {
    const lift = refuseWrites(node)
    this.#later(FULL_MS, () => {
      lift()
      node.disk.bytesMax = Number.POSITIVE_INFINITY
      restartIfDown(node)
    })
    return true
  }

  #damage(node: SimulatedNode, name: DiskFaultName, damage: () => boolean): boolean {
    const done = damage()
    if (done) node.markDiskLost(name)
    return done
  }

  #damageAtRest(node: SimulatedNode, name: AtRest | 'old-image', damage: () => boolean): boolean {
    node.kill(this.#random.below(2) === 0)
    const done = this.#damage(node, name, damage)
    const { boots } = node
    this.#later(DOWNTIME_MS, () => {
      restartIfDown(node)
      const findings = node.server?.services.log.damage.findings
      const isFirstStart = node.boots === boots + 1
      if (done && isFirstStart && MUST_DETECT.has(name) && findings?.length === 0)
        throw new Violation(`${node.name} has not noticed the damage of its log (${name})`)
    })
    return done
  }

  /** Damages the logs of some or all nodes at once. */
  #damageLogs(damage: (node: SimulatedNode, random: Random) => boolean): boolean {
    const random = this.#random
    const oneIn = 1 + random.below(3)
    let isDone = false
    for (const node of this.#cluster.intactNodes.filter(() => random.below(oneIn) === 0)) {
      node.kill(random.below(2) === 0)
      for (let count = 1 + random.below(3); count > 0; count--)
        isDone = damage(node, random) || isDone
      this.#later(DOWNTIME_MS, () => restartIfDown(node))
    }
    return isDone
  }

  #corruptDurableLog(node: SimulatedNode): boolean {
    const { recorded, unrecorded } = verifiableRanges(node)
    const useUnrecorded = unrecorded.length > 0 && this.#random.below(2) === 0
    return this.#corruptLog(node, useUnrecorded ? unrecorded : recorded)
  }

  #corruptLog(node: SimulatedNode, parts: readonly FileRange[]): boolean {
    if (parts.length === 0) return false
    const { name, from, to } = pick(this.#random, parts)
    const at = from + this.#random.below(to - from)
    const kind = this.#random.below(4)
    if (kind === 0) node.disk.corrupt(name, at, at + 1)
    else if (kind === 1) node.disk.flipBit(name, at * 8 + this.#random.below(8))
    else {
      const bytes = node.disk
        .image()
        .get(name)
        ?.subarray(at, Math.min(to, at + SECTOR_BYTES))
      node.disk.spoil(
        name,
        at,
        Uint8Array.from(bytes ?? [], (byte) => ~byte)
      )
    }
    return true
  }

  #truncateLog(node: SimulatedNode): boolean {
    const { recorded } = verifiableRanges(node)
    if (recorded.length === 0) return false
    const { name, to } = pick(this.#random, recorded)
    node.disk.truncateAtRest(name, this.#random.below(to))
    return true
  }

  #corruptFile({ disk }: SimulatedNode): boolean {
    const name = pick(this.#random, SMALL_FILES)
    const size = disk.size(name)
    if (size <= 0) return false
    if (this.#random.below(4) === 0) disk.truncateAtRest(name, this.#random.below(size))
    else disk.flipBit(name, this.#random.below(size * 8))
    return true
  }

  #corruptValueFile({ disk }: SimulatedNode): boolean {
    const names = disk.list().filter((name) => isValueFile(name) && disk.size(name) > 0)
    if (names.length === 0) return false
    const name = pick(this.#random, names)
    const at = this.#random.below(disk.size(name))
    const kind = this.#random.below(3)
    if (kind === 0) disk.flipBit(name, at * 8 + this.#random.below(8))
    if (kind === 1) disk.corrupt(name, at, at + 1)
    if (kind === 2) disk.truncateAtRest(name, at)
    return true
  }

  #corruptStoreLog({ store }: SimulatedNode): boolean {
    const log = this.#random.below(store.logSizes.length)
    const size = store.logSizes[log] ?? 0
    if (size === 0) return false
    const at = this.#random.below(size)
    const kind = this.#random.below(3)
    if (kind === 0) store.damageLog(log, { type: 'flip', at })
    if (kind === 1) store.damageLog(log, { type: 'cut', length: at })
    if (kind === 2) store.damageLog(log, { type: 'zero', from: at, to: at + 512 })
    return true
  }

  /**
   * Copies the node's data, and restores the copy once the members can detect it. One member may be
   * down meanwhile, so that it does not see the node.
   */
  #scheduleRollback(node: SimulatedNode): boolean {
    const blind = pick(this.#random, this.#cluster.intactNodes)
    if (blind !== node && this.#random.below(2) === 0) {
      blind.kill()
      this.#later(BLIND_MS, () => restartIfDown(blind))
    }
    const image = new OldImage(this.#cluster, node, {
      random: this.#random,
      process: this.#process
    })
    const restore = (): void => {
      const { nodes, intactNodes } = this.#cluster
      const mayRestore =
        nodes.every(({ diskLoss }) => diskLoss === undefined) &&
        intactNodes.includes(node) &&
        this.#redundancy.canLose([node]) &&
        image.isDetectable
      if (this.#stopped) image.discard()
      else if (!mayRestore) this.#after(IMAGE_AGE_MS, 'restore an image', restore)
      else {
        this.#count('old-image')
        this.#damageAtRest(node, 'old-image', () => image.restore())
      }
    }
    this.#after(IMAGE_AGE_MS, 'restore an image', restore)
    return false
  }

  #later(ms: DurationRange, undo: () => void): void {
    const undoOnce = (): void => {
      if (this.#undo.delete(undoOnce)) undo()
    }
    this.#undo.add(undoOnce)
    this.#after(ms, 'end of a disk fault', undoOnce)
  }

  #after(duration: DurationRange, label: string, run: () => void): void {
    this.#cluster.sim.schedule(this.#process, between(this.#random, duration), label, run)
  }
}

/**
 * Whether a store key holds a user's key. Store keys consist of 0x01, group, generation and row
 * key.
 */
const isRecordOfKey = (key: Uint8Array): boolean =>
  key[0] === 1 && subKeyOf(key)[0] === DATA_PREFIX[0]
