/** A key that was put once, with a ttl, for sure. Times in ms, all by one clock. */
export interface TtlKey {
  readonly key: string
  readonly session: string
  readonly ttlMs: number
  readonly called: number
  readonly returned: number
}

/** A read of such a key that was answered. */
export interface TtlRead {
  readonly key: string
  readonly session: string
  readonly consistency: 'strong' | 'session'
  readonly called: number
  readonly returned: number
  readonly isPresent: boolean
}

/** Clocks show whole ms, and a group's time may come from one that was rounded the other way. */
const LAG_MS_MAX = 2

/**
 * What is wrong, in words: keys that came back after they were gone, for everybody or for who saw
 * it; keys that were gone before their ttl was over, and keys that outlive it. `isTimeRight`: all
 * clocks went right all the time, and only then a ttl can be held against time.
 */
export function checkExpiry(
  ttlKeys: readonly TtlKey[],
  reads: readonly TtlRead[],
  hasAccurateClocks: boolean
): string[] {
  const byKey = new Map<string, TtlRead[]>()
  for (const read of reads) {
    const known = byKey.get(read.key)
    if (known === undefined) byKey.set(read.key, [read])
    else known.push(read)
  }
  return ttlKeys.flatMap((ttlKey) => checkKey(ttlKey, byKey.get(ttlKey.key) ?? [], hasAccurateClocks))
}

function checkKey(ttlKey: TtlKey, reads: readonly TtlRead[], hasAccurateClocks: boolean): string[] {
  const strong = reads.filter(({ consistency }) => consistency === 'strong')
  const violations = findReappearances(ttlKey, strong, ttlKey.returned)
  for (const session of new Set(reads.map((read) => read.session))) {
    const own = reads.filter((read) => read.session === session)
    // Of an end that a session saw by a clock ahead, strong reads take no notice (decision 0077).
    const bound = hasAccurateClocks ? own : own.filter(({ consistency }) => consistency === 'session')
    violations.push(...findReappearances(ttlKey, own, knownSince(ttlKey, own, session), bound))
  }
  if (!hasAccurateClocks) return violations
  const { key, called, returned, ttlMs } = ttlKey
  for (const read of strong) {
    if (!read.isPresent && read.called > returned && read.returned < called + ttlMs) {
      violations.push(`${key}, put at ${called} for ${ttlMs} ms, is gone at ${read.returned}`)
    }
    if (read.isPresent && read.called > returned + ttlMs + LAG_MS_MAX) {
      violations.push(`${key}, put by ${returned} for ${ttlMs} ms, is there at ${read.called}`)
    }
  }
  return violations
}

/** When a session first knew that the key was there; before that it may have missed it. */
function knownSince(ttlKey: TtlKey, own: readonly TtlRead[], session: string): number {
  const seen = own.filter(({ isPresent }) => isPresent).map(({ returned }) => returned)
  if (ttlKey.session === session) seen.push(ttlKey.returned)
  return Math.min(...seen)
}

/**
 * `known`: from then on the key is missing only because it has expired. `bound`: those of `reads`
 * that may not show it again.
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
