/** An attempt to add an element. An element can have several attempts and is never removed. */
export interface Add {
  readonly client: string
  readonly element: string
  readonly called: number
  /** Undefined only if the outcome is unknown. */
  readonly returned: number | undefined
  /** See `Outcome` in register/linearizable.ts. */
  readonly outcome: 'ok' | 'failed' | 'unknown'
}

/** A successful read of the set. */
export interface SetRead {
  readonly client: string
  readonly called: number
  readonly returned: number
  /** In the order in which the read returned them. */
  readonly elements: readonly string[]
  /** The elements that the read looked up; undefined means all. */
  readonly queried?: ReadonlySet<string>
}

/**
 * How the set is stored. `keys`: one key per element, so a read is not atomic. `list`: one value
 * that holds all elements in insertion order.
 */
export type SetKind = 'keys' | 'list'

/** The messages for each kind of violation. */
export interface SetVerdict {
  /** Elements that were acknowledged or read, and then disappeared permanently. */
  readonly lost: readonly string[]
  /** Elements that were acknowledged or read, and then disappeared temporarily. */
  readonly stale: readonly string[]
  /** Elements that were read although no add had started or every add failed. */
  readonly phantom: readonly string[]
  /** Elements that one read returned twice. */
  readonly doubled: readonly string[]
  /** Lists whose order contradicts another list or real time. */
  readonly disordered: readonly string[]
  /** Acknowledged elements that no later read queried. This is not a violation. */
  readonly neverRead: readonly string[]
}

/**
 * Checks a grow-only set, like Jepsen's `set-full`. A read must contain every element that was
 * acknowledged or read before its call. It may contain any element whose add started before the
 * read returned and did not fail.
 */
export function checkSet(
  adds: readonly Add[],
  reads: readonly SetRead[],
  kind: SetKind
): SetVerdict {
  const attempts = attemptsByElement(adds)
  const shown = reads.map(({ elements }) => new Set(elements))
  const verdict = { lost: [], stale: [], neverRead: [] } as Record<
    'lost' | 'stale' | 'neverRead',
    string[]
  >
  for (const element of new Set([...attempts.keys(), ...reads.flatMap((read) => read.elements)])) {
    const finding = checkElement(element, attempts.get(element) ?? [], reads, shown)
    if (finding !== undefined) verdict[finding.kind].push(finding.what)
  }
  return {
    ...verdict,
    phantom: reads.flatMap((read) => phantoms(read, attempts)),
    doubled: reads.flatMap(doubled),
    disordered: kind === 'list' ? disorder(reads, attempts) : []
  }
}

export function violationsOf({ neverRead: _, ...verdict }: SetVerdict): string[] {
  return Object.entries(verdict).flatMap(([kind, found]: [string, readonly string[]]) =>
    found.map((what) => `${kind}: ${what}`)
  )
}

function attemptsByElement(adds: readonly Add[]): Map<string, Add[]> {
  const attempts = new Map<string, Add[]>()
  for (const add of adds) {
    const others = attempts.get(add.element)
    if (others === undefined) attempts.set(add.element, [add])
    else others.push(add)
  }
  return attempts
}

function checkElement(
  element: string,
  adds: readonly Add[],
  reads: readonly SetRead[],
  shown: readonly ReadonlySet<string>[]
): { readonly kind: 'lost' | 'stale' | 'neverRead'; readonly what: string } | undefined {
  const ackedAt = Math.min(...adds.filter(({ outcome }) => outcome === 'ok').map(returnedAt))
  const seen = Math.min(
    ...reads.filter((_, i) => shown[i]?.has(element)).map(({ returned }) => returned)
  )
  const known = Math.min(ackedAt, seen)
  if (known === Number.POSITIVE_INFINITY) return undefined
  const later = reads.filter(
    ({ called, queried }) => called > known && queried?.has(element) !== false
  )
  const missing = later.filter((read) => !shown[reads.indexOf(read)]?.has(element))
  const last = missing.reduce<SetRead | undefined>(
    (latest, read) => (latest !== undefined && latest.called >= read.called ? latest : read),
    undefined
  )
  if (last === undefined) {
    const isUnread = later.length === 0 && seen === Number.POSITIVE_INFINITY
    return isUnread ? { kind: 'neverRead', what: element } : undefined
  }
  const again = reads.some((read, i) => shown[i]?.has(element) && read.returned >= last.called)
  const evidence = ackedAt <= seen ? 'acknowledged' : 'seen'
  return {
    kind: again ? 'stale' : 'lost',
    what: `${element}, ${evidence} at ${known}, is missing from ${describe(last)}`
  }
}

function phantoms(read: SetRead, attempts: ReadonlyMap<string, readonly Add[]>): string[] {
  const explains = ({ outcome, called }: Add): boolean =>
    outcome !== 'failed' && called <= read.returned
  return read.elements
    .filter((element) => attempts.get(element)?.some(explains) !== true)
    .map((element) => `${describe(read)} shows ${element}`)
}

function doubled(read: SetRead): string[] {
  const twice = read.elements.filter((element, i) => read.elements.indexOf(element) !== i)
  return [...new Set(twice)].map((element) => `${describe(read)} shows ${element} twice`)
}

/**
 * A list grows only at its end, so of any two reads one must be a prefix of the other. The order of
 * elements must also respect real time.
 */
function disorder(
  reads: readonly SetRead[],
  attempts: ReadonlyMap<string, readonly Add[]>
): string[] {
  const violations: string[] = []
  const byLength = [...reads].sort((a, b) => a.elements.length - b.elements.length)
  for (const [i, read] of byLength.entries()) {
    const longer = byLength[i + 1]
    const at = read.elements.findIndex((element, index) => longer?.elements[index] !== element)
    if (longer !== undefined && at >= 0) {
      violations.push(`${describe(read)} and ${describe(longer)} differ at index ${at}`)
    }
  }
  const last = byLength.at(-1)
  let sooner = Number.POSITIVE_INFINITY
  for (const element of [...(last?.elements ?? [])].reverse()) {
    const adds = attempts.get(element) ?? []
    const called = Math.min(...adds.map((add) => add.called))
    if (called > sooner) violations.push(`${element} precedes an element that was added earlier`)
    sooner = Math.min(sooner, ...adds.filter(({ outcome }) => outcome === 'ok').map(returnedAt))
  }
  return violations
}

const returnedAt = ({ returned }: Add): number => returned ?? Number.POSITIVE_INFINITY

const describe = ({ client, called, returned }: SetRead): string =>
  `the read of ${client} [${called}, ${returned}]`
