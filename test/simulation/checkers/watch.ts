/** A change as the state machines told it, or as a watcher was shown it. */
export interface SeenChange {
  readonly position: number
  readonly ordinal: number
  readonly key: string
  readonly revision: number
  /** Undefined: gone. */
  readonly value: string | undefined
  readonly expired: boolean
}

/** All changes of each group that are committed, in the order of apply. */
export type Committed = ReadonlyMap<number, readonly SeenChange[]>

/** What a watcher was shown of one group. */
export interface GroupDelivery {
  readonly group: number
  /** It began behind this position. */
  readonly from: number
  /** What it was shown, over all its lives. */
  readonly changes: readonly SeenChange[]
  /** Its last cursor: all up to this position was told, and of the next so many. */
  readonly upTo: number
  readonly partialCount: number
}

/** One watch, from its beginning to a cursor of it, resumed as often as it liked. */
export interface WatchRun {
  readonly name: string
  readonly watches: (key: string) => boolean
  readonly shown: readonly GroupDelivery[]
}

const describeChange = ({ position, ordinal, key, revision, value, expired }: SeenChange): string => {
  const what = value === undefined ? (expired ? 'expired' : 'deleted') : `= ${value}`
  return `${position}.${ordinal} ${key} ${what} (${revision})`
}

/**
 * What is wrong with a watch, in words: changes that it missed, was shown twice, in another order,
 * or that never were; revisions of a key that do not rise.
 */
export function checkWatch({ name, watches, shown }: WatchRun, committed: Committed): string[] {
  return shown.flatMap((one) => {
    const { group, from, changes, upTo, partialCount } = one
    const expectedChanges = (committed.get(group) ?? []).filter(({ position, ordinal, key }) => {
      const isCovered = position <= upTo || (position === upTo + 1 && ordinal < partialCount)
      return watches(key) && position > from && isCovered
    })
    const where = `${name}, group ${group}`
    return [...differences(where, expectedChanges, changes), ...checkRevisions(where, changes)]
  })
}

function differences(
  where: string,
  expectedChanges: readonly SeenChange[],
  shown: readonly SeenChange[]
): string[] {
  for (let i = 0; i < Math.max(expectedChanges.length, shown.length); i++) {
    const actual = shown[i]
    const expected = expectedChanges[i]
    if (actual === undefined && expected !== undefined) return [`${where}: missed ${describeChange(expected)}`]
    if (actual === undefined || (expected !== undefined && describeChange(actual) === describeChange(expected))) continue
    return [`${where}: ${faultOf(actual, expected, expectedChanges, shown.slice(0, i))}`]
  }
  return []
}

function faultOf(
  actual: SeenChange,
  expected: SeenChange | undefined,
  expectedChanges: readonly SeenChange[],
  before: readonly SeenChange[]
): string {
  const text = describeChange(actual)
  if (before.some((one) => describeChange(one) === text)) return `shown twice: ${text}`
  if (!expectedChanges.some((one) => describeChange(one) === text)) return `shown what it was not to be: ${text}`
  return `shown ${text} where ${expected === undefined ? 'nothing' : describeChange(expected)} was next`
}

function checkRevisions(where: string, changes: readonly SeenChange[]): string[] {
  const last = new Map<string, number>()
  for (const change of changes) {
    const { key, revision } = change
    if (revision <= (last.get(key) ?? 0)) {
      return [`${where}: the revision of ${key} does not rise: ${describeChange(change)}`]
    }
    last.set(key, revision)
  }
  return []
}
