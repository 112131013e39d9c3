import type { KeySpan } from '../../../src/base/protocol/reads/scan.ts'

/** Keys are strings with one code unit per byte. */
export type PageEntry = readonly [key: string, revision: number]

/** A page request and its reply. */
export interface SeenPage {
  readonly group: number
  /** The range is [from, to). It has no upper bound if `to` is undefined. */
  readonly from: string
  readonly to: string | undefined
  readonly reverse: boolean
  readonly entries: readonly PageEntry[]
  /** The continuation key; undefined on the last page. */
  readonly next: string | undefined
  readonly applied: number
  readonly consistency: 'strong' | 'session' | 'eventual'
}

/** The true state of a key at one applied index. Revision 0 means absent. */
export interface ExpectedKey {
  readonly key: string
  readonly revision: number
  /** A session or eventual read may omit a key with a TTL, based on the replica's clock. */
  readonly hasTtl: boolean
  /** The revision that the key gets if its intent commits; undefined without an intent. */
  readonly intended: number | undefined
}

/** A scan of a whole range. */
export interface SeenScan {
  readonly groups: readonly number[]
  readonly from: string
  readonly to: string | undefined
  readonly reverse: boolean
  /** In the order in which the scan returned them. */
  readonly keys: readonly string[]
  /** In order of arrival. */
  readonly pages: readonly SeenPage[]
}

export function coveredRange({ from, to, reverse, next }: SeenPage): {
  readonly from: string
  readonly to: string | undefined
} {
  if (next === undefined) return { from, to }
  return reverse ? { from: next, to } : { from, to: next }
}

const isIn = (key: string, span: { readonly from: string; readonly to: string | undefined }) =>
  key >= span.from && (span.to === undefined || key < span.to)

/**
 * Checks that a page contains, in order, exactly the keys that its group had in the covered range
 * at the page's applied index. Returns the violations.
 */
export function checkPage(page: SeenPage, expectedKeys: readonly ExpectedKey[]): string[] {
  const { group, applied, entries, consistency, reverse } = page
  const span = coveredRange(page)
  const where = `the ${consistency} page [${span.from}, ${span.to}) of group ${group} at ${applied}`
  const violations: string[] = []
  const shown = new Map(entries)
  // A single-key page acts as a point read, so it may return the value of a committed intent.
  const isAlone = span.to === `${span.from}\0`
  for (const { key, revision, hasTtl, intended } of expectedKeys) {
    if (!isIn(key, span)) continue
    const seen = shown.get(key) ?? 0
    shown.delete(key)
    if (seen === revision || (isAlone && seen === intended)) continue
    if (seen === 0 && hasTtl && consistency !== 'strong') continue
    violations.push(`${where} has ${key} at revision ${seen}; expected ${revision}`)
  }
  for (const [key] of shown) violations.push(`${where} has the unexpected key ${key}`)
  violations.push(
    ...disorder(
      entries.map(([key]) => key),
      reverse
    ).map((what) => `${where}: ${what}`)
  )
  return violations
}

/** Checks a completed scan against its pages, and returns the violations. */
export function checkScan({ groups, from, to, reverse, keys, pages }: SeenScan): string[] {
  const violations = disorder(keys, reverse)
  for (const group of groups) {
    // The pages must be contiguous and cover the whole range.
    let rest: { from: string; to: string | undefined } | undefined = { from, to }
    for (const page of pages.filter((one) => one.group === group)) {
      if (rest === undefined || page.from !== rest.from || page.to !== rest.to) {
        violations.push(`group ${group} has the unexpected page [${page.from}, ${page.to})`)
        break
      }
      if (page.next === undefined) rest = undefined
      else rest = reverse ? { from, to: page.next } : { from: page.next, to }
    }
    if (rest !== undefined)
      violations.push(`[${rest.from}, ${rest.to}) of group ${group} was not read`)
  }
  const paged = pages.flatMap(({ entries }) => entries.map(([key]) => key)).sort()
  if ([...keys].sort().join() !== paged.join()) {
    violations.push(`the scan returned ${keys.join(' ')}, but its pages had ${paged.join(' ')}`)
  }
  return violations
}

function disorder(keys: readonly string[], reverse: boolean): string[] {
  return keys.flatMap((key, i) => {
    const before = keys[i - 1]
    if (before === undefined || (reverse ? key < before : key > before)) return []
    return [`${key} comes after ${before}`]
  })
}

/** Returns a string with one code unit per byte. */
export const textOf = (bytes: Uint8Array): string => String.fromCharCode(...bytes)

export const spanText = ({ start, end }: KeySpan) => ({
  from: textOf(start),
  to: end === undefined ? undefined : textOf(end)
})
