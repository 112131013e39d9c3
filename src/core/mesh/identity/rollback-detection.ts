import type { Clock } from '../../../base/platform/clock.ts'
import { type Disk, readFile } from '../../../base/platform/disk.ts'
import { utf8, utf8Text } from '../../../base/protocol/bytes.ts'
import type { NodeId, StoreId } from '../../../base/protocol/ids.ts'
import { BOOTS_MAX, type Hello } from '../../../base/protocol/links/handshake.ts'
import { STATUS_MS, TICK_MS } from '../../../base/protocol/timing.ts'
import { UnusableData } from '../../runtime/unusable-data.ts'
import type { NodeLog } from '../../storage/log/log.ts'
import { BootJournal, type BootRecord, readBootRecords } from './boot-journal.ts'

/** Contains the id of the node that refused this one. The node does not start while it exists. */
export const REFUSED_FILE = 'refused-by'
/** The log is touched this long before each status, so that the status reports the new record. */
const TOUCH_LEAD_MS = 3 * TICK_MS
/** Writes wait for the sync of a touch, so on a slow disk it gets only this share of the time. */
const TOUCH_SHARE_MAX = 1 / 8
const SYNC_MS = STATUS_MS / 2

type Incarnation = BootRecord & Pick<Hello, 'boots'>

interface RunningNode {
  readonly storeId: StoreId
  readonly bootCount: number
  readonly bootNonce: number
  readonly log: Pick<NodeLog, 'durableSequence' | 'touch' | 'commit'>
  /** Whether the node has peers, and disk space for the periodic writes. */
  isActive(): boolean
  /** Whether the directory is that of a member, or of a node that is linked. */
  isRelevant(storeId: StoreId): boolean
}

/**
 * Detects peers whose data directory was restored from an old copy. Such a node has forgotten votes
 * and entries, so it could help elect a leader that lacks acknowledged writes.
 *
 * This node remembers the latest boot and log position that it has seen of each peer. A hello lists
 * the boots of its sender with the log position at which each began, like the timeline history of
 * PostgreSQL. What was seen must be part of that history, so a copy cannot catch up by restarting
 * or by writing. An idle node adds a record to its log every second, because a copy of it would
 * otherwise stay identical to the original, however long a peer sees the original.
 */
export class RollbackDetector {
  readonly #clock: Clock
  readonly #disk: Disk
  readonly #journal: BootJournal
  readonly #seen = new Map<StoreId, BootRecord>()
  /** The boots of this node, oldest first, each with the log position at its start. */
  #boots: readonly BootRecord[] = []
  #node: RunningNode | undefined
  #touchedFor = 0
  #touchFrom = 0
  /** When the touch that is being synced began. */
  #touchedAt: number | undefined
  #syncAt = 0

  /** Throws UnusableData if a peer has refused this directory. */
  constructor({ disk, clock }: { readonly disk: Disk; readonly clock: Clock }) {
    this.#clock = clock
    this.#disk = disk
    this.#journal = new BootJournal(disk, () => [...this.#boots, ...this.#seen.values()])
    const refusal = readFile(disk, REFUSED_FILE)
    if (refusal) throw refusedError(utf8Text(refusal) ?? 'unknown')
  }

  get boots(): readonly BootRecord[] {
    return this.#boots
  }

  /** How long the sync of the latest touch has been pending, or 0 if it has ended. */
  get touchAgeMs(): number {
    return this.#touchedAt === undefined ? 0 : this.#clock.monotonic() - this.#touchedAt
  }

  /** Durably adds this boot to the history. Call it before the node writes to its log. */
  start(node: RunningNode): void {
    this.#node = node
    const { storeId, bootCount, bootNonce, log } = node
    const boots: BootRecord[] = []
    for (const record of readBootRecords(this.#disk)) {
      if (record.storeId !== storeId) this.#keepIfNewer(record)
      else if (record.bootCount > (boots.at(-1)?.bootCount ?? 0)) boots.push(record)
    }
    const boot = { storeId, bootCount, bootNonce, durableSequence: log.durableSequence }
    this.#boots = [...boots.filter((one) => one.bootCount < bootCount), boot].slice(-BOOTS_MAX)
    this.#journal.rewrite()
  }

  /** Whether the peer's disk was rolled back or is one of two copies. */
  isStale(peer: Incarnation): boolean {
    const seen = this.lastSeen(peer.storeId)
    return seen !== undefined && contradicts(peer, seen)
  }

  get seen(): readonly BootRecord[] {
    return [...this.#seen.values()]
  }

  /**
   * Returns whether the records of another member show that `peer` is stale. That member's record
   * then replaces the peer's hello, so that this node would accept the original directory.
   */
  adoptIfContradicted(peer: Incarnation, records: readonly BootRecord[]): boolean {
    const seen = records.find(({ storeId }) => storeId === peer.storeId)
    if (seen === undefined || !contradicts(peer, seen)) return false
    this.#seen.set(seen.storeId, seen)
    this.#journal.rewrite()
    return true
  }

  /** Records the hello of an accepted peer. Await `whenDurable` before relying on the peer. */
  observe({ storeId, bootCount, bootNonce, durableSequence }: BootRecord): void {
    if (this.lastSeen(storeId)?.bootCount === bootCount) {
      this.advance(storeId, durableSequence)
      return
    }
    const gone = [...this.#seen.keys()].filter((other) => this.#node?.isRelevant(other) === false)
    for (const other of gone) this.forget(other)
    const record = { storeId, bootCount, bootNonce, durableSequence }
    this.#seen.set(storeId, record)
    if (gone.length > 0) this.#journal.rewrite()
    else this.#journal.append(record)
  }

  /** Calls `done` once all that this node has seen so far would survive a power cut. */
  whenDurable(done: () => void): void {
    this.#journal.whenDurable(done)
  }

  close(): void {
    this.#journal.close()
  }

  advance(storeId: StoreId, durableSequence: number): void {
    const seen = this.lastSeen(storeId)
    if (seen === undefined || durableSequence <= seen.durableSequence) return
    const record = { ...seen, durableSequence }
    this.#seen.set(storeId, record)
    if (this.#node?.isActive()) this.#journal.append(record)
  }

  forget(storeId: StoreId): void {
    this.#seen.delete(storeId)
  }

  lastSeen(storeId: StoreId): BootRecord | undefined {
    return this.#seen.get(storeId)
  }

  /** `statusAt` is when this node next sends its log position to its peers. Throws DiskFault. */
  tick(now: number, statusAt: number): void {
    if (now >= this.#syncAt && this.#journal.sync()) this.#syncAt = now + SYNC_MS
    const node = this.#node
    const isDue = now >= statusAt - TOUCH_LEAD_MS && statusAt !== this.#touchedFor
    if (!isDue || now < this.#touchFrom || !node?.isActive()) return
    this.#touchedFor = statusAt
    this.#touchFrom = Number.POSITIVE_INFINITY
    this.#touchedAt = now
    node.log.touch()
    node.log.commit((fault) => {
      this.#touchedAt = undefined
      // A longer sync means that the disk hung or the process was paused.
      const tookMs = Math.min(STATUS_MS, this.#clock.monotonic() - now)
      this.#touchFrom = now + tookMs / TOUCH_SHARE_MAX
      if (fault !== undefined) throw fault
    })
  }

  /**
   * Called when `peer` has refused this node's directory. Returns the error that ends the node. It
   * must stay down, because members that have not noticed would count it towards a quorum.
   */
  onRefusedBy(peer: NodeId): UnusableData {
    this.#disk.replace(REFUSED_FILE, utf8(peer))
    return refusedError(peer)
  }

  #keepIfNewer(record: BootRecord): void {
    const { bootCount = 0, durableSequence = 0 } = this.#seen.get(record.storeId) ?? {}
    const lead = record.bootCount - bootCount || record.durableSequence - durableSequence
    if (lead > 0) this.#seen.set(record.storeId, record)
  }
}

function contradicts(peer: Incarnation, seen: BootRecord): boolean {
  // A history has gaps where an older version ran, and may have lost its beginning. The hello
  // comes last in any case; its log position is an upper bound for the start of its boot.
  const history = [...(peer.boots ?? []), peer]
  const same = history.find(({ bootCount }) => bootCount === seen.bootCount)
  const next = history.find(({ bootCount }) => bootCount > seen.bootCount)
  if (same !== undefined && same.bootNonce !== seen.bootNonce) return true
  // Log positions of one boot are not compared, because a hello can be older than a status.
  return next === undefined ? same === undefined : next.durableSequence < seen.durableSequence
}

function refusedError(peer: NodeId): UnusableData {
  return new UnusableData(
    `node ${peer} refuses this node because its data directory is an older copy, or a copy ` +
      'of it runs elsewhere. Replace the whole directory with the latest copy, or start with an ' +
      'empty data directory to rejoin as a new node. If all nodes were restored from disk ' +
      'images, stop them all, and run "keymesh recover --restored-images --data DIR" for one; ' +
      'see "Restoring disk snapshots" in docs/repairing-a-cluster.md',
    { refusal: 'stale_disk' }
  )
}
