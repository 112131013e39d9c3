import { SKEW_MS_MAX } from '../../../src/server/cluster/cluster-clock.ts'

/** A key written by exactly one acknowledged put with a TTL. Times are in ms, from one clock. */
export interface TtlKey {
  readonly key: string
  readonly session: string
  readonly ttlMs: number
  readonly called: number
  readonly returned: number
}

/** A successful read of a TtlKey. */
export interface TtlRead {
  readonly key: string
  readonly session: string
  readonly consistency: 'strong' | 'session'
  readonly called: number
  readonly returned: number
  readonly isPresent: boolean
}

/** Tolerance for clocks that round to whole milliseconds in different directions. */
const LAG_MS_MAX = 2

/**
 * Reports keys that reappear after they expired, in strong reads or within a session. With
 * `hasAccurateClocks`, also reports keys that expire more than `skewMs` too early or too late.
 */
export function checkExpiry(
  ttlKeys: readonly TtlKey[],
  reads: readonly TtlRead[],
  hasAccurateClocks: boolean,
  skewMs = 0
): string[] {
  const byKey = new Map<string, TtlRead[]>()
  for (const read of reads) {
    const known = byKey.get(read.key)
    if (known === undefined) byKey.set(read.key, [read])
    else known.push(read)
  }
  return ttlKeys.flatMap((ttlKey) =>
    checkKey(
      ttlKey,
      byKey.get(ttlKey.key) ?? [],
      hasAccurateClocks ? skewMs : Number.POSITIVE_INFINITY
    )
  )
}

/**
 * Returns how far the cluster times of two nodes may differ if they began with these errors of
 * their wall clocks. The nodes correct a difference above SKEW_MS_MAX, and tolerate a smaller one.
 */
export function toleratedSkew(clockErrors: readonly number[]): number {
  const differences = clockErrors.flatMap((a) => clockErrors.map((b) => a - b))
  return Math.max(0, ...differences.filter((ms) => ms <= SKEW_MS_MAX))
}

function checkKey(ttlKey: TtlKey, reads: readonly TtlRead[], skewMs: number): string[] {
  const strong = reads.filter(({ consistency }) => consistency === 'strong')
  const violations = findReappearances(ttlKey, strong, ttlKey.returned)
  for (const session of new Set(reads.map((read) => read.session))) {
    const own = reads.filter((read) => read.session === session)
    // A session read may see an early expiry on a fast clock. Strong reads are not bound by it.
    const bound = skewMs === 0 ? own : own.filter(({ consistency }) => consistency === 'session')
    violations.push(...findReappearances(ttlKey, own, knownSince(ttlKey, own, session), bound))
  }
  const { key, called, returned, ttlMs } = ttlKey
  for (const read of strong) {
    if (!read.isPresent && read.called > returned && read.returned < called + ttlMs - skewMs) {
      violations.push(`${key}, put at ${called} for ${ttlMs} ms, is gone at ${read.returned}`)
    }
    if (read.isPresent && read.called > returned + ttlMs + skewMs + LAG_MS_MAX) {
      violations.push(`${key}, put by ${returned} for ${ttlMs} ms, is there at ${read.called}`)
    }
  }
  return violations
}

/** Returns when the session first knew of the key. Earlier reads may miss the key. */
function knownSince(ttlKey: TtlKey, own: readonly TtlRead[], session: string): number {
  const seen = own.filter(({ isPresent }) => isPresent).map(({ returned }) => returned)
  if (ttlKey.session === session) seen.push(ttlKey.returned)
  return Math.min(...seen)
}

/**
 * After time `known`, a missing key must have expired. The reads in `bound` must not return the key
 * after one of `reads` has seen it expired.
 */
function findReappearances(
  { key }: TtlKey,
  reads: readonly TtlRead[],
  known: number,
  bound = reads
): string[] {
  const gone = reads.filter(({ isPresent, called }) => !isPresent && called > known)
  const since = Math.min(...gone.map(({ returned }) => returned))
  return bound
    .filter(({ isPresent, called }) => isPresent && called > since)
    .map(({ session, consistency, called }) => {
      return `${key}, gone at ${since}, is back at ${called}: ${session}, ${consistency}`
    })
}
