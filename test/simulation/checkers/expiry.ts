/**
 * A key created by one acknowledged put with a TTL. Later puts keep that TTL, so they must not move
 * its end. Times are in ms, from one clock.
 */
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

/** At time t, the end of a TTL may be off by `skewMs + t * driftRate`. */
export interface ClockTolerance {
  readonly skewMs: number
  readonly driftRate: number
}

/** Tolerance for clocks that round to whole milliseconds in different directions. */
const LAG_MS_MAX = 2

/**
 * Reports keys that expire too early or too late, and keys that reappear after they expired, in
 * strong reads or within a session.
 */
export function checkExpiry(
  ttlKeys: readonly TtlKey[],
  reads: readonly TtlRead[],
  tolerance: ClockTolerance = { skewMs: 0, driftRate: 0 }
): string[] {
  const byKey = new Map<string, TtlRead[]>()
  for (const read of reads) {
    const known = byKey.get(read.key)
    if (known === undefined) byKey.set(read.key, [read])
    else known.push(read)
  }
  return ttlKeys.flatMap((ttlKey) => checkKey(ttlKey, byKey.get(ttlKey.key) ?? [], tolerance))
}

function checkKey(ttlKey: TtlKey, reads: readonly TtlRead[], tolerance: ClockTolerance): string[] {
  const strong = reads.filter(({ consistency }) => consistency === 'strong')
  const violations = findReappearances(ttlKey, strong, ttlKey.returned)
  for (const session of new Set(reads.map((read) => read.session))) {
    const own = reads.filter((read) => read.session === session)
    violations.push(...findReappearances(ttlKey, own, knownSince(ttlKey, own, session)))
  }
  const { key, called, returned, ttlMs } = ttlKey
  for (const read of strong) {
    const errorMs = tolerance.skewMs + read.returned * tolerance.driftRate
    if (!read.isPresent && read.called > returned && read.returned < called + ttlMs - errorMs) {
      violations.push(`${key}, put at ${called} for ${ttlMs} ms, is gone at ${read.returned}`)
    }
    if (read.isPresent && read.called > returned + ttlMs + errorMs + LAG_MS_MAX) {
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
 * After time `known`, a missing key must have expired. No read may return the key after another has
 * seen it expired.
 */
function findReappearances({ key }: TtlKey, reads: readonly TtlRead[], known: number): string[] {
  const gone = reads.filter(({ isPresent, called }) => !isPresent && called > known)
  const since = Math.min(...gone.map(({ returned }) => returned))
  return reads
    .filter(({ isPresent, called }) => isPresent && called > since)
    .map(({ session, consistency, called }) => {
      return `${key}, gone at ${since}, is back at ${called}: ${session}, ${consistency}`
    })
}
