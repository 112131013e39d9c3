import { compareBytes } from '../../../base/protocol/bytes.ts'
import { MultisetHash } from '../../state/rows/multiset-hash.ts'
import { keyText } from '../../state/rows/row-keys.ts'
import type { RowVersion } from './row-hashes.ts'

/** A row that another replica has in another version, which is `hash`. */
export interface Difference extends RowVersion {
  /** What taking that version adds to the hash of the valid rows. */
  readonly change: MultisetHash
}

type Differences = readonly Difference[]

/** Up to this many differences, all their subsets are tried, in twice 4,096 steps. */
const SUBSET_ITEMS_MAX = 24

/**
 * Chooses the differences that add `missing` to the hash of a partition, and deletes the `invalid`
 * rows that they do not replace. The other differences are writes that only one replica has
 * flushed, or damage at the peer. A wrong choice matches with a probability of about 2^-32 at most.
 */
export function chooseCorrections(
  found: Differences,
  invalid: readonly RowVersion[],
  missing: MultisetHash
): readonly RowVersion[] | undefined {
  const distinct = new Map(found.map((one) => [`${one.hash} ${keyText(one.key)}`, one]))
  const all = [...distinct.values()].sort((a, b) => compareBytes(a.key, b.key))
  const keys = new Set(invalid.map(({ key }) => keyText(key)))
  // A row with a damaged key still has the hash of the row that is now missing.
  const hashes = new Set(invalid.map(({ hash }) => `${hash}`))
  const isLikely = ({ key, hash }: Difference) => keys.has(keyText(key)) || hashes.has(`${hash}`)
  const [likely, others] = [all.filter(isLikely), all.filter((one) => !isLikely(one))]
  const rest = likely.reduce((sum, { change }) => sum.minus(change), missing)
  const chosen = search(others, rest)?.concat(likely) ?? search(all, missing)
  const replaced = new Set(chosen?.map(({ key }) => keyText(key)))
  const surplus = invalid.filter(({ key }) => !replaced.has(keyText(key)))
  return chosen && [...chosen, ...surplus.map(({ key }) => ({ key, hash: undefined }))]
}

/** A row that the peer lacks may be one that it has lost, so the search begins without those. */
function search(all: Differences, sum: MultisetHash): Differences | undefined {
  const present = all.filter(({ hash }) => hash !== undefined)
  const find = (some: Differences) => findRun(some, sum) ?? findSubset(some, sum)
  return find(present) ?? find(all)
}

/** Finds adjacent differences with the given sum. The keys of a damaged block are adjacent. */
function findRun(all: Differences, wanted: MultisetHash): Differences | undefined {
  const starts = new Map<string, number>()
  let sum = new MultisetHash()
  for (let end = 0; ; end++) {
    starts.set(`${sum}`, end)
    const start = starts.get(`${sum.minus(wanted)}`)
    if (start !== undefined) return all.slice(start, end)
    const next = all[end]
    if (next === undefined) return undefined
    sum = sum.plus(next.change)
  }
}

/** Meets in the middle: matches the sums of one half's subsets with those of the other's. */
function findSubset(all: Differences, wanted: MultisetHash): Differences | undefined {
  if (all.length > SUBSET_ITEMS_MAX) return undefined
  const half = all.length >> 1
  const lowMasks = new Map(subsetSums(all.slice(0, half)).map((sum, mask) => [`${sum}`, mask]))
  for (const [high, sum] of subsetSums(all.slice(half)).entries()) {
    const low = lowMasks.get(`${wanted.minus(sum)}`)
    if (low !== undefined) return all.filter((_, i) => ((high << half) | low) & (1 << i))
  }
  return undefined
}

/** The bits of a sum's index tell which differences it includes. */
function subsetSums(some: Differences): readonly MultisetHash[] {
  const sums = [new MultisetHash()]
  for (const { change } of some) sums.push(...sums.map((sum) => sum.plus(change)))
  return sums
}
