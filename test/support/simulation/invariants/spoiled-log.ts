import type { GroupId, ReplicaId } from '../../../../src/base/protocol/ids.ts'
import { type Identity, readIdentity } from '../../../../src/core/mesh/identity/identity.ts'
import type { Term } from '../../../../src/core/raft/types.ts'
import type { LogPosition } from '../../../../src/core/state/log/log-layout.ts'
import type { SimulatedDisk } from '../../../../src/testing/simulation/disk.ts'
import { type DurableGroup, DurableLog, hasEntry, isSegment } from '../durable-log.ts'

/**
 * What the simulator may have destroyed by spoiling the log segments of one disk: the entries and
 * terms that were durable there at that moment. The invariants excuse the loss of these and of
 * nothing else, until the log is repaired. What the node itself says about its losses can shorten
 * an excuse, but never create or widen one.
 */
export class SpoiledLog {
  readonly disk: SimulatedDisk
  /** The spoiled segments that have not been deleted yet. */
  readonly #segments = new Set<string>()
  /** The logs that were not repaired when the last such segment was deleted, nor since. */
  #unrepaired = new Set<GroupId>()
  /** By log: its durable entries each time that a segment was spoiled. */
  readonly #copies = new Map<GroupId, readonly DurableGroup[]>()
  /** By log: its latest replica and highest durable term when a segment was spoiled. */
  readonly #terms = new Map<GroupId, { readonly replica: ReplicaId; readonly term: Term }>()

  constructor(disk: SimulatedDisk) {
    this.disk = disk
  }

  onSpoil(name: string): void {
    if (!isSegment(name)) return
    this.review()
    this.#segments.add(name)
    for (const [group, copy] of this.#read()) {
      this.#copies.set(group, [...(this.#copies.get(group) ?? []), copy])
      const { replica = 0, term = 0 } = this.#terms.get(group) ?? {}
      this.#terms.set(group, {
        replica: Math.max(copy.replica, replica),
        term: Math.max(copy.hardState.term, term)
      })
    }
  }

  /** Ends the excuses of the logs that are repaired. */
  review(): void {
    if (this.#segments.size + this.#unrepaired.size === 0) return
    const hadSegments = this.#segments.size > 0
    for (const name of this.#segments) {
      if (this.disk.size(name) < 0 && this.disk.durable(name).length === 0)
        this.#segments.delete(name)
    }
    if (this.#segments.size > 0) return
    const listed = this.#savedLosses().map(([group]) => group)
    this.#unrepaired = new Set(listed.filter((group) => hadSegments || this.#unrepaired.has(group)))
    if (this.#terms.size + this.#copies.size === 0) return
    const logs = this.#read()
    for (const [group, { replica, term }] of this.#terms) {
      const now = logs.get(group)
      const isRegained = now !== undefined && now.replica >= replica && now.hardState.term >= term
      if (isRegained || !this.#unrepaired.has(group)) this.#terms.delete(group)
    }
    for (const [group, copies] of this.#copies) {
      const isRegained = copies.every((copy) => replaces(logs.get(group), copy))
      if (isRegained || !this.#unrepaired.has(group)) this.#copies.delete(group)
    }
  }

  /**
   * The highest term that the log may have forgotten, or undefined if the log is intact. It is 0
   * once the remaining segments have that term again, although the node may not know it yet.
   */
  forgettableTerm(group: GroupId): Term | undefined {
    const isSpoiled = this.#segments.size > 0 || this.#unrepaired.has(group)
    return isSpoiled ? (this.#terms.get(group)?.term ?? 0) : undefined
  }

  /**
   * Whether a replica that `isMeant` had the entry when its log was spoiled, and the node has
   * durably recorded a loss that includes the entry. It may then delete the spoiled segments,
   * because that record keeps it from voting for a log without the entry.
   */
  excuses(
    group: GroupId,
    { index, term }: LogPosition,
    isMeant: (replica: ReplicaId) => boolean
  ): boolean {
    const copies = this.#copies.get(group) ?? []
    if (!copies.some((copy) => isMeant(copy.replica) && hasEntry(copy, index, term))) return false
    return this.#savedLosses().some(
      ([log, isTermLost, lastIndex, lastTerm]) =>
        log === group && index <= lastIndex && (isTermLost !== 0 || term <= lastTerm)
    )
  }

  /** Reads the segments anew, because a DurableLog keeps what it has read from deleted ones. */
  #read(): ReadonlyMap<GroupId, DurableGroup> {
    return new DurableLog(this.disk, () => {}).groups()
  }

  #savedLosses(): NonNullable<Identity['lostRecords']> {
    const identity = readIdentity({
      size: (name) => this.disk.durable(name).length || -1,
      read: (name, offset, length) => this.disk.durable(name).subarray(offset, offset + length)
    })
    return identity?.lostRecords ?? []
  }
}

/** Whether `now` has no holes, and is as up to date as `before` (Raft paper, 5.4.1). */
function replaces(now: DurableGroup | undefined, before: DurableGroup): boolean {
  if (now === undefined) return false
  const { log } = now
  for (let index = log.base + 1; index <= log.last; index++) if (!log.at(index)) return false
  const { last, lastTerm } = before.log
  return log.lastTerm > lastTerm || (log.lastTerm === lastTerm && log.last >= last)
}
