import { isIncomplete } from '../../../src/base/protocol/backup/standby.ts'
import type { Stamp } from '../../../src/base/protocol/history/stamp.ts'
import type { GroupId } from '../../../src/base/protocol/ids.ts'
import { hash64 } from '../../../src/base/protocol/keys/partitioning.ts'
import { HASH_BYTES, type KeyRecord } from '../../../src/base/protocol/keys/record.ts'
import { isPageRow, pageOfRow, pageSetOfRow } from '../../../src/core/state/redis/pages.ts'
import { shiftFieldExpiries } from '../../../src/interfaces/redis/engine/values/expiry-header.ts'
import { FIRST_GROUP } from '../../../src/layers/moments/cluster.ts'
import { shiftedContent } from '../../../src/layers/moments/contents.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type {
  ChangeInvariants,
  CommittedChange
} from '../../support/simulation/invariants/changes.ts'
import { CURSOR_NAME, parseCursor, type Site } from './sites.ts'

/** Keys with this prefix must have the same order of revisions in both clusters. */
export const ORDERED = '{ordered}'

/**
 * Checks that each whole state of the standby has equalled its source at the cursor, and returns
 * how many there were. It reads the simulator's record of both clusters, not their histories.
 * Requires: the standby has no unresolved transaction.
 */
export function checkMoments(source: Site, standby: Site): number {
  const [wanted, stored] = [new Replay(source), new Replay(standby)]
  let [count, last] = [0, 0]
  for (const change of standby.changes.of(FIRST_GROUP).filter(({ key }) => key === CURSOR_NAME)) {
    const [cursor, before] = [parseCursor(change), parseCursor(change.previous)]
    if (cursor === undefined && before && isIncomplete(before))
      throw new Violation('an incomplete standby was promoted')
    const mayBeOpen = before?.phase === 'promoting' && !isIncomplete(before)
    if (cursor === undefined || isIncomplete(cursor) || cursor.stamp === 0 || mayBeOpen) continue
    if (cursor.stamp < last) throw new Violation(`the cursor went back to ${cursor.stamp}`)
    const [a, b] = [wanted.at(cursor.stamp, cursor.shiftMs), stored.at(change.stamp, 0)]
    const key = [...a.keys(), ...b.keys()].find((one) => a.get(one) !== b.get(one))
    if (key !== undefined)
      throw new Violation(
        `at ${cursor.stamp}, ${key} is ${a.get(key)} in the source, ` +
          `but ${b.get(key)} in the standby`
      )
    last = cursor.stamp
    count++
  }
  return count
}

/** Describes the keys of a cluster at rising stamps. */
class Replay {
  readonly #changes: ChangeInvariants
  /** The last is the earliest. */
  readonly #writes
  readonly #sets = new Map<string, Map<number, bigint>>()
  readonly #descriptions = new Map<CommittedChange, string>()

  constructor({ changes }: Site) {
    this.#changes = changes
    this.#writes = [...changes.groups()]
      .flatMap((group) => changes.pageWritesOf(group).map((write) => ({ ...write, group })))
      .filter(({ at }) => isPageRow(at))
      .sort((a, b) => a.stamp - b.stamp)
      .reverse()
  }

  at(stamp: Stamp, shiftMs: number): Map<string, string> {
    for (let next = this.#writes.at(-1); next && next.stamp <= stamp; next = this.#writes.at(-1)) {
      const pages = this.#pagesOf(next.group, pageSetOfRow(next.at))
      if (next.record) pages.set(pageOfRow(next.at), hash64(next.record.subarray(HASH_BYTES)))
      else pages.delete(pageOfRow(next.at))
      this.#writes.pop()
    }
    const keys = this.#changes
      .keysAt(stamp)
      .filter((one) => one.key !== CURSOR_NAME && one.record?.lease === undefined)
      .filter((one) => !this.#changes.isFlushed(one, stamp))
    const ordered = keys.filter(({ key }) => key.startsWith(ORDERED))
    const rankOf = (own: CommittedChange): number =>
      ordered.includes(own) ? ordered.filter(({ revision }) => revision < own.revision).length : 0
    return new Map(
      keys.map((one) => [one.key, `${this.#describe(one, shiftMs)} rank ${rankOf(one)}`])
    )
  }

  #describe(change: CommittedChange, shiftMs: number): string {
    const record = change.record as KeyRecord
    const { pageSet, ...others } = record.attributes ?? {}
    if (!this.#descriptions.has(change)) {
      const { value, expiresAt } = shiftedContent(record, shiftMs, shiftFieldExpiries)
      this.#descriptions.set(
        change,
        JSON.stringify([`${hash64(value)}`, expiresAt, others, pageSet?.length])
      )
    }
    const pages = pageSet ? [...this.#pagesOf(change.group, pageSet)].sort(([a], [b]) => a - b) : []
    return `${this.#descriptions.get(change)} pages [${pages.join(' ')}]`
  }

  #pagesOf(group: GroupId, pageSet: string): Map<number, bigint> {
    const pages = this.#sets.get(`${group} ${pageSet}`) ?? new Map()
    this.#sets.set(`${group} ${pageSet}`, pages)
    return pages
  }
}
