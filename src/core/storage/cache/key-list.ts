import { DiskFault } from '../../../base/platform/disk.ts'
import {
  isLastPage,
  type KeysQuery,
  type KeyTexts,
  readLatestPage,
  type StateStore
} from '../../../base/platform/state-store.ts'
import { keyAfter } from '../../../base/protocol/reads/scan.ts'
import { StateDamaged } from '../../state/rows/damage.ts'
import { PREFIX_BYTES, stateKey, subKeyOf } from '../layout/store-keys.ts'
import { keyOfText, keyText } from '../structures/key-text.ts'
import type { GroupCache } from './group-cache.ts'

/** The first keys of a group's range at one moment. Counting them takes no work for each key. */
export interface KeyList extends Pick<KeyTexts, 'next'> {
  readonly count: number
  /** In ascending order. */
  readonly keys: () => Uint8Array[]
}

/**
 * Lists keys as they are at this call, including unflushed changes. Without their values, they are
 * covered only by the store's own checksums.
 */
export function listKeys(
  rows: StateStore,
  group: GroupCache,
  query: KeysQuery,
  done: (result: KeyList | DiskFault) => void
): void {
  const storeKeyOf = (key: Uint8Array): Uint8Array => stateKey(group.prefix, key)
  const isPresent = new Map<string, boolean>()
  let end: Uint8Array | undefined
  for (const { key, value } of group.directory.unflushed.within(query)) {
    if (isPresent.size === query.countMax) {
      end = storeKeyOf(key)
      break
    }
    isPresent.set(keyText(storeKeyOf(key)), value !== undefined)
  }
  const stored = { ...query, gte: storeKeyOf(query.gte), lt: end ?? storeKeyOf(query.lt) }
  listStored(rows, stored, (result) => {
    if (result instanceof StateDamaged) done(group.reportDamage(result))
    else if (result instanceof DiskFault) done(result)
    else done(withChanges({ texts: result.texts, next: result.next ?? end }, isPresent))
  })
}

function listStored(
  rows: StateStore,
  query: KeysQuery,
  done: (result: KeyTexts | DiskFault) => void
): void {
  if (rows.listKeys !== undefined) return rows.listKeys(query, done)
  readLatestPage(rows, query, query.countMax, (fault, entries) => {
    const last = isLastPage(entries, query.countMax) ? undefined : entries.at(-1)?.[0]
    done(fault ?? { texts: entries.map(([key]) => keyText(key)), next: last && keyAfter(last) })
  })
}

function withChanges({ texts, next }: KeyTexts, isPresent: ReadonlyMap<string, boolean>): KeyList {
  const bound = next && keyText(next)
  const unchanged = isPresent.size === 0 ? texts : texts.filter((text) => !isPresent.has(text))
  const written = isPresent
    .keys()
    .filter((text) => isPresent.get(text) && (bound === undefined || text < bound))
  const all = unchanged.concat(written.toArray())
  return {
    count: all.length,
    keys: () => all.sort().map((text) => keyOfText(text.slice(PREFIX_BYTES))),
    next: next && subKeyOf(next)
  }
}
