import { type Coroutine, suspend } from '../../../base/platform/coroutine.ts'
import type { Logger } from '../../../base/platform/logger.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import { type GroupId, groupName, type NodeId } from '../../../base/protocol/ids.ts'
import { keyListFields } from '../../../base/protocol/keys/redaction.ts'
import type { Index } from '../../raft/types.ts'
import type { LogReplica } from '../../replication/log/log-replica.ts'
import type { ReplicaStorage } from '../../replication/maintenance/flusher.ts'
import { isSavedRow } from '../../state/backup/rows.ts'
import { latestCopy } from '../../state/log/log-layout.ts'
import type { BlockKeys } from '../../state/rows/damage.ts'
import type { Losses } from '../../state/rows/quarantine.ts'
import { logPositionOf } from '../../state/saved-state/meta.ts'
import type { FlushedRows } from '../../storage/cache/flushed-rows.ts'
import type { FileNumber } from '../../storage/layout/reference.ts'
import { isOnlyVoter } from '../damaged-replicas.ts'
import type { Findings } from './findings.ts'
import { agreeOnHeads } from './loss-agreement.ts'
import { dropLostPages } from './lost-pages.ts'
import { lostValueAt, withRebuiltHeads } from './lost-values.ts'
import { flushedMeta, guestRule, hostRule, type MetaRule } from './meta-rules.ts'
import { PartitionRepair } from './partition-repair.ts'
import type { Peer } from './peer.ts'
import type { RowExchange } from './row-exchange.ts'
import type { RowVersion } from './row-hashes.ts'

export interface LogRepairDeps extends ReplicaStorage {
  readonly exchange: RowExchange
  readonly findings: Findings
  readonly logger: Logger
  readonly map: () => ClusterMap | undefined
  /** The partitions of the snapshots that are arriving. */
  readonly arriving: () => ReadonlySet<GroupId>
}

/** Brings the stored partitions of a damaged replica back to its last flush. */
export class LogRepair {
  writtenRows = 0
  /** Whether an entry may now replace a lost record that it could not replace before. */
  hasAgreedOnHeads = false
  /** The rows without which the last attempt would let the replica serve. */
  readonly losses = new Map<GroupId, Losses>()
  readonly #replica: LogReplica
  readonly #deps: LogRepairDeps
  /** The partitions that are read only if damage is reported in them. */
  readonly #trusted: Set<GroupId>
  /** Those of `#trusted` that no attempt has read. */
  readonly #unread: Set<GroupId>
  readonly #partitions = new Map<GroupId, FlushedRows>()
  readonly #rewritten = new Set<BlockKeys>()
  /** The value files with reported damage whose other values have not been checked. */
  readonly #damagedFiles = new Set<FileNumber>()
  /** The nodes that have failed a query in this attempt. */
  readonly #unavailable = new Set<NodeId>()
  /** The log index of the stored state, once the host is intact. */
  #index: Index = Infinity

  constructor(replica: LogReplica, trusted: readonly GroupId[], deps: LogRepairDeps) {
    this.#replica = replica
    this.#trusted = new Set(trusted.filter((group) => !deps.cache.table(group).quarantine))
    this.#unread = new Set(this.#trusted)
    this.#deps = deps
    this.#partitions.set(replica.group, deps.cache.flushedRows(replica.group))
  }

  /** The partitions of the stored state. A replica that was opened as damaged holds only one. */
  get groups(): readonly GroupId[] {
    return [...this.#partitions.keys()]
  }

  get hasFoundDamage(): boolean {
    return this.writtenRows + this.#rewritten.size + this.losses.size > 0
  }

  /** Whether the stored state belongs to the replica alone, and its log still continues it. */
  get isPossible(): boolean {
    const { nodeReplicas, arriving } = this.#deps
    const replica = this.#replica
    if (replica.installing || this.#index + 1 < replica.raft.status.firstIndex) return false
    const taken = arriving()
    return [...this.#partitions].every(
      ([group, { isCurrent }]) =>
        isCurrent && !taken.has(group) && (nodeReplicas.logOf(group) ?? replica) === replica
    )
  }

  /**
   * Returns whether all rows outside `losses` are intact. Must be resumed only while
   * `isPossible`. A later attempt skips the partitions that this one has finished. Throws
   * StateDamaged.
   */
  *attempt(): Coroutine<boolean> {
    const { flusher, findings } = this.#deps
    const { states } = this.#replica
    this.#unavailable.clear()
    this.losses.clear()
    if (flusher.busy) yield* suspend((done) => flusher.flush(done))
    // If an entry has met the damage, the peers have that row only until their next flush.
    for (const group of states.groups) {
      const { rows, damage } = findings.get(group) ?? {}
      if (!rows || !damage?.place.row) continue
      const file = rows.fileOf(damage.place.row)
      if (file !== undefined && !isOnlyVoter(this.#replica)) this.#damagedFiles.add(file)
      yield* this.#repairOf(rows).repairRow(damage.place.row)
    }
    yield* this.#checkDamagedFiles()
    return yield* this.#repairAll()
  }

  /** All partitions share the value files, and damage seldom ends where one value does. */
  *#checkDamagedFiles(): Coroutine {
    const { cache, findings } = this.#deps
    for (const file of this.#damagedFiles) {
      yield* suspend((done) => cache.values.prefetchFile(file, done))
      for (const group of [...this.#unread].filter((one) => findings.get(one) === undefined)) {
        const rows = cache.flushedRows(group)
        if (this.#trusted.has(group) && !(yield* rows.isIntactIn(file))) this.#trusted.delete(group)
      }
      this.#damagedFiles.delete(file)
    }
  }

  *#repairAll(): Coroutine<boolean> {
    const { cache, map } = this.#deps
    const { group: log, raft } = this.#replica
    const metaOf = (group: GroupId) => flushedMeta(cache.flushedRows(group))
    const copies = (map()?.placements ?? []).map(({ group }) => metaOf(group)?.copy)
    let isIntact = yield* this.#repair(log, hostRule(raft, latestCopy(log, copies)))
    const meta = metaOf(log)
    if (!isIntact || meta === undefined) return false
    this.#index = logPositionOf(meta).index
    const { role } = meta
    if (typeof role !== 'object') return true
    for (const { group } of role.guests) {
      if (!this.#partitions.has(group)) this.#partitions.set(group, cache.flushedRows(group))
    }
    if (!this.isPossible) return false
    for (const guest of role.guests) {
      if (!(yield* this.#repair(guest.group, guestRule(log, role, guest)))) isIntact = false
    }
    if (!isIntact || !this.#suspectsOtherPartitions()) return isIntact
    for (const group of this.#unread) this.#trusted.delete(group)
    this.#unread.clear()
    return yield* this.#repairAll()
  }

  /**
   * Returns whether nothing has been reported since the last attempt that needs another one. Scrubs
   * and the collector of values keep reporting the rows in `losses`, so those reports are dropped.
   */
  settleFindings(): boolean {
    const { findings } = this.#deps
    for (const group of this.losses.keys()) {
      const finding = findings.get(group)
      if (finding?.blocks.length === 0) findings.resolve(finding)
    }
    return this.groups.every((group) => findings.get(group) === undefined)
  }

  /**
   * Several lost values suggest a lost value file, which all partitions share. A replica gets only
   * one chance to catch up without a snapshot, so it must know all its losses first.
   */
  #suspectsOtherPartitions(): boolean {
    const lost = [...this.losses.values()].flatMap(({ values }) => values)
    const isFileLost = lost.filter(({ isProven }) => isProven).length > 1
    return isFileLost && this.#unread.size > 0 && !isOnlyVoter(this.#replica)
  }

  *#repair(group: GroupId, rule: MetaRule): Coroutine<boolean> {
    if (this.losses.has(group)) return true
    const { findings } = this.#deps
    const rows = this.#partitions.get(group) as FlushedRows
    const finding = findings.get(group)
    const meta = flushedMeta(rows)
    if (finding === undefined && this.#trusted.has(group) && meta && rule.accepts(meta)) return true
    this.#trusted.delete(group)
    this.#unread.delete(group)
    for (const block of finding?.blocks ?? []) {
      if (!this.#rewritten.has(block)) yield* rows.rewriteBlock(block)
      this.#rewritten.add(block)
    }
    const result = yield* this.#repairOf(rows).run(rule)
    if (result === 'damaged') return false
    if (
      result !== 'intact' &&
      result.pages.length > 0 &&
      !(yield* this.#dropPages(rows, result.pages))
    )
      return false
    if (result === 'intact' || result.values.length + result.blocks.length === 0)
      this.#trusted.add(group)
    else this.losses.set(group, yield* this.#withHeads(rows, result))
    if (finding !== undefined) findings.resolve(finding)
    return true
  }

  /** Returns false if another member may have the pages. */
  *#dropPages(rows: FlushedRows, pages: readonly RowVersion[]): Coroutine<boolean> {
    if (this.#peersOf(rows).length > 0) return false
    const keys = yield* dropLostPages(rows, pages)
    this.writtenRows += pages.length
    const [{ logger }, partition] = [this.#deps, groupName(rows.group)]
    if (keys.length > 0)
      logger.log('error', 'Redis values damaged', { partition, ...keyListFields(keys) })
    if (pages.some(({ key }) => isSavedRow(key)))
      logger.log('error', 'open backups ended by damage', { partition })
    return true
  }

  /** A replica may use a head that is not proven only if no other replica can differ from it. */
  *#withHeads(rows: FlushedRows, losses: Losses): Coroutine<Losses> {
    const { counter = 0 } = flushedMeta(rows) ?? {}
    const isAlone = isOnlyVoter(this.#replica)
    const values = yield* withRebuiltHeads(rows, losses.values, { counter, isAlone })
    if (isAlone) return { ...losses, values }
    const open = values.filter(({ isProven, isAgreed }) => !isProven && !isAgreed)
    if ((yield* agreeOnHeads(rows, this.#peersOf(rows), open)) === 0) return losses
    this.hasAgreedOnHeads = true
    return { ...losses, values: losses.values.map(({ rowKey }) => lostValueAt(rows, rowKey)) }
  }

  #repairOf(rows: FlushedRows): PartitionRepair {
    return new PartitionRepair(rows, this.#peersOf(rows), (count) => {
      this.writtenRows += count
    })
  }

  #peersOf({ group }: FlushedRows): readonly Peer[] {
    const { raft, id } = this.#replica
    const others = raft.configuration.members.filter(({ replica }) => replica !== id)
    return others.map(({ node }) => this.#peer(node, group))
  }

  #peer(node: NodeId, group: GroupId): Peer {
    const [unavailable, { exchange }, log] = [this.#unavailable, this.#deps, this.#replica.group]
    return function* (type, keys) {
      if (unavailable.has(node)) return undefined
      const reply = yield* exchange.ask(node, { type, log, group, keys })
      if (reply === undefined) unavailable.add(node)
      return reply
    }
  }
}
