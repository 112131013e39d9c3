import TinyQueue from 'tinyqueue'
import type { GroupId } from '../../../../src/base/protocol/ids.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'

/** The state of a key from logical time `at` until its next version. */
interface Version {
  readonly at: number
  /** Revision of the write or deletion; 0 if the key never existed. */
  revision: number
  readonly exists: boolean
  readonly expiry?: GroupTime | undefined
  /** From the end of a TTL until the sweep: whether a strong read or a commit has seen that end. */
  isObserved?: boolean | undefined
}

export interface KeyChange {
  readonly key: string
  readonly revision: number
  readonly exists: boolean
  readonly expiry?: GroupTime | 'kept' | undefined
  /** The grant with which the key ends. Here and in `expiry`, `kept` changes nothing. */
  readonly lease?: Grant | 'kept' | undefined
}

/** A time on the clock of a partition, which advances only with its log entries. */
export interface GroupTime {
  readonly group: GroupId
  readonly time: number
}

interface Expiry {
  readonly key: string
  readonly version: Version
  readonly time: number
}

export interface Grant {
  readonly group: GroupId
  readonly token: number
}

interface Lease extends Grant {
  hasEnded: boolean
}

/** A key and the revision that a read returned. Revision 0 means that the key was absent. */
export type KeyRead = readonly [key: string, revision: number]

const NEVER: Version = { at: 0, revision: 0, exists: false }

/**
 * The versions of every key in logical time. A version starts when the first replica applies the
 * write, or the COMMIT of its transaction. No read may see the version earlier, and no strong read
 * that starts later may miss it. An expiry counts as a deletion by the first entry that reaches its
 * time, not by the sweep.
 */
export class KeyHistories {
  readonly #versions = new Map<string, Version[]>()
  /** Earliest first. Includes the expiries of versions that have been replaced since. */
  readonly #expiries = new Map<GroupId, TinyQueue<Expiry>>()
  readonly #leases = new Map<string, Lease>()
  #moment = 0

  now(): number {
    return ++this.#moment
  }

  /** Records the changes as one atomic step. */
  record(changes: readonly KeyChange[]): void {
    const at = this.now()
    for (const { key, revision, exists, expiry: given, lease } of changes) {
      const versions = this.#of(key)
      const { revision: before, expiry: kept } = versions.at(-1) as Version
      const expiry = given === 'kept' ? kept : given
      const version = { at, revision, exists, expiry }
      this.#setLease(key, lease)
      if (expiry) this.#expiriesOf(expiry.group).push({ key, version, time: expiry.time })
      if (revision <= before) {
        throw new Violation(
          `the revision of ${key} did not increase: ${before} was followed by ${revision}`
        )
      }
      versions.push(version)
    }
  }

  /**
   * Corrects the revision `from` of the key's last write. A large Redis write takes effect when its
   * chunks are stored, but a write over an expired key gets its revision with its chunk.
   */
  renumber(key: string, from: number, to: number): void {
    const versions = this.#of(key).filter((one) => one !== NEVER && one.revision === from)
    if (versions.length === 0 || to <= from)
      throw new Violation(`a chunk reports revision ${to} for ${key}, which its write cannot have`)
    for (const version of versions) version.revision = to
  }

  /** Records a deletion whose revision is not known. */
  remove(key: string): void {
    this.#leases.delete(key)
    const versions = this.#of(key)
    const last = versions.at(-1) as Version
    if (last.exists) versions.push({ at: this.now(), revision: last.revision, exists: false })
  }

  /**
   * Ends the grants of `group` that `hasEnded` selects, and deletes their keys. A key that `isHeld`
   * stays until a later call.
   */
  endLeases(
    group: GroupId,
    hasEnded: (token: number) => boolean,
    isHeld: (key: string) => boolean
  ): void {
    for (const [key, lease] of this.#leases) {
      if (lease.group !== group) continue
      lease.hasEnded ||= hasEnded(lease.token)
      if (lease.hasEnded && !isHeld(key)) this.remove(key)
    }
  }

  /**
   * Deletes the keys whose TTL has ended, and returns the revisions that they had. A key that
   * `isHeld` stays until a later call.
   */
  expire({ group, time }: GroupTime, isHeld: (key: string) => boolean): Map<string, number> {
    const expiries = this.#expiriesOf(group)
    const expired = new Map<string, number>()
    const held: Expiry[] = []
    while ((expiries.peek()?.time ?? Number.POSITIVE_INFINITY) <= time) {
      const due = expiries.pop() as Expiry
      if (this.#of(due.key).at(-1) !== due.version) continue
      if (isHeld(due.key)) held.push(due)
      else expired.set(due.key, due.version.revision)
    }
    for (const due of held) expiries.push(due)
    for (const key of expired.keys()) {
      this.remove(key)
      this.#last(key).isObserved = false
    }
    return expired
  }

  /**
   * Takes back the expiry of a key that was alive at `time`, for a transaction that has held it
   * since. Nobody may have observed that expiry.
   */
  postponeExpiry(key: string, time: number): void {
    const versions = this.#of(key)
    const [version, { isObserved }] = [versions.at(-2), this.#last(key)]
    if (isObserved === undefined || !version?.expiry || version.expiry.time <= time) return
    if (isObserved) throw new Violation(`a transaction holds ${key}, which was seen expired`)
    versions.pop()
    this.#expiriesOf(version.expiry.group).push({ key, version, time: version.expiry.time })
  }

  /** Call with the result of a strong read since `startedAt`, or of a commit's check. */
  observe([key, revision]: KeyRead, startedAt = this.now()): void {
    const last = this.#last(key)
    const writtenAt = this.#of(key).at(-2)?.at ?? 0
    if (revision === 0 && last.isObserved === false && writtenAt < startedAt) last.isObserved = true
  }

  /** A swept key is absent as of any time. */
  onSwept(key: string): void {
    if (this.#last(key).isObserved !== undefined) this.#last(key).isObserved = undefined
  }

  #last(key: string): Version {
    return this.#of(key).at(-1) as Version
  }

  #expiriesOf(group: GroupId): TinyQueue<Expiry> {
    return this.#expiries.getOrInsertComputed(
      group,
      () => new TinyQueue<Expiry>([], (a, b) => a.time - b.time)
    )
  }

  #setLease(key: string, lease: KeyChange['lease']): void {
    if (lease === undefined) this.#leases.delete(key)
    else if (lease !== 'kept') this.#leases.set(key, { ...lease, hasEnded: false })
  }

  isKnown({ key, revision }: KeyChange): boolean {
    return this.#of(key).some((version) => version.revision === revision)
  }

  /** Returns 0 for an absent key. */
  revisionOf(key: string): number {
    const { revision, exists } = this.#of(key).at(-1) as Version
    return exists ? revision : 0
  }

  /** Checks that at some moment since `startedAt`, all keys had the revisions in `reads`. */
  checkRead(reads: readonly KeyRead[], startedAt: number): void {
    for (const read of reads) this.observe(read, startedAt)
    const spans = reads.map((one) => this.#spansOf(one, startedAt))
    const starts = [startedAt, ...spans.flatMap((some) => some.map(([from]) => from))]
    const isWithin = (moment: number): boolean =>
      spans.every((some) => some.some(([from, to]) => from <= moment && moment < to))
    if (starts.some(isWithin)) return
    const [alone] = reads.filter((_, i) => spans[i]?.length === 0)
    if (alone !== undefined) throw new Violation(this.#describeBadRead(alone))
    const all = reads.map(([key, revision]) => `${key} at ${revision}`).join(', ')
    throw new Violation(
      `a snapshot returned revisions that never coexisted during the read: ${all}`
    )
  }

  /**
   * Checks a read under a pessimistic lock, which shows a key that has expired since the grant. No
   * grant precedes `lockingSince`. The result of the whole snapshot or transaction is checked as
   * usual.
   */
  checkHeldRead(read: KeyRead, startedAt: number, lockingSince: number): void {
    const [key, revision] = read
    const versions = this.#of(key)
    const i = versions.findLastIndex(({ at }) => at < startedAt)
    const [written, ended] = [versions[i - 1], versions[i]]
    const hasExpired = written?.expiry !== undefined && ended?.revision === written.revision
    const isHeld = hasExpired && written.revision === revision && ended.at >= lockingSince
    if (!isHeld) this.checkRead([read], startedAt)
  }

  /** Returns the intervals since `startedAt` in which the key had `revision`. */
  #spansOf([key, revision]: KeyRead, startedAt: number): (readonly [from: number, to: number])[] {
    const versions = this.#of(key)
    return versions.flatMap((version, i) => {
      const to = versions[i + 1]?.at ?? Number.POSITIVE_INFINITY
      const is = version.exists ? version.revision : 0
      return is === revision && to > startedAt
        ? [[Math.max(version.at, startedAt), to] as const]
        : []
    })
  }

  #describeBadRead([key, revision]: KeyRead): string {
    const versions = this.#of(key)
    const what = revision === 0 ? 'nothing' : `revision ${revision}`
    const was = versions.some((one) => (one.exists ? one.revision : 0) === revision)
    const now = versions.at(-1) as Version
    const last = `${now.exists ? 'revision' : 'deleted at'} ${now.revision}`
    return was
      ? `a strong read of ${key} was stale: it returned ${what} (latest: ${last})`
      : `a strong read of ${key} returned a state that was never committed: ${what} (latest: ` +
          `${last})`
  }

  #of(key: string): Version[] {
    return this.#versions.getOrInsertComputed(key, () => [NEVER])
  }
}
