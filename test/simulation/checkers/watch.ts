/** A change as a state machine applied it or as a watcher received it. */
export interface SeenChange {
  readonly position: number
  readonly ordinal: number
  readonly key: string
  readonly revision: number
  /** Undefined if the key was deleted or has expired. */
  readonly value: string | undefined
  readonly expired: boolean
}

/** The committed changes of each group, in apply order. */
export type Committed = ReadonlyMap<number, readonly SeenChange[]>

/** The changes that a watcher received from one group. */
export interface GroupDelivery {
  readonly group: number
  /** The watch started after this position. */
  readonly from: number
  readonly changes: readonly SeenChange[]
  /** The last cursor covers all positions up to this, and `partialCount` changes of the next. */
  readonly upTo: number
  readonly partialCount: number
}

/** A watch from its start to its last cursor, including all resumptions. */
export interface WatchRun {
  readonly name: string
  readonly watches: (key: string) => boolean
  readonly shown: readonly GroupDelivery[]
}

const describeChange = ({
  position,
  ordinal,
  key,
  revision,
  value,
  expired
}: SeenChange): string => {
  const what = value === undefined ? (expired ? 'expired' : 'deleted') : `= ${value}`
  return `${position}.${ordinal} ${key} ${what} (${revision})`
}

/**
 * Reports missed, duplicate, reordered and unexpected changes, and revisions of a key that do not
 * increase.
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
    if (actual === undefined && expected !== undefined)
      return [`${where}: missed ${describeChange(expected)}`]
    if (
      actual === undefined ||
      (expected !== undefined && describeChange(actual) === describeChange(expected))
    )
      continue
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
  if (before.some((one) => describeChange(one) === text)) return `delivered twice: ${text}`
  if (!expectedChanges.some((one) => describeChange(one) === text))
    return `unexpected change: ${text}`
  return (
    `received ${text}, but ${expected === undefined ? 'nothing' : describeChange(expected)} ` +
    'was next'
  )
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
