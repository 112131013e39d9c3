/** A grant, as its holder knows of it. Times in ms, all by one clock. */
export interface Grant {
  readonly lock: string
  readonly owner: string
  readonly shared: boolean
  /** Undefined: it was granted at once. */
  readonly ticket: number | undefined
  readonly token: number
  /** When the acquire was sent, and when its holder heard of the grant. */
  readonly called: number
  readonly grantedAt: number
  /** Nobody else may hold it before: it was given up, or its lease ran out. */
  until: number
  /** When its holder was told that it is lost; undefined: never. */
  lostAt: number | undefined
  /** It was given up by its holder, who sent so at this time. */
  releasedAt: number | undefined
}

/** An append to a guarded list, by read and fenced write. */
export interface Append {
  readonly element: string
  readonly token: number
  /** `unknown`: it may be there. */
  readonly outcome: 'ok' | 'failed' | 'unknown'
}

/** What is wrong with the grants of locks, in words. */
export function checkGrants(grants: readonly Grant[]): string[] {
  const byLock = new Map<string, Grant[]>()
  for (const grant of grants) {
    const known = byLock.get(grant.lock)
    if (known === undefined) byLock.set(grant.lock, [grant])
    else known.push(grant)
  }
  return [...byLock.values()].flatMap((all) => [
    ...findDuplicates(all),
    ...findMisordered(all),
    ...findOverlaps(all),
    ...findEarlyLosses(all)
  ])
}

const describeGrant = ({ owner, token }: Grant): string => `${owner} (token ${token})`

/** One grant for each acquire, one token for each grant. */
function findDuplicates(grants: readonly Grant[]): string[] {
  const byToken = new Map<number, Grant>()
  const byOwner = new Map<string, Grant>()
  return grants.flatMap((grant) => {
    const sameToken = byToken.get(grant.token)
    const sameOwner = byOwner.get(grant.owner)
    byToken.set(grant.token, grant)
    byOwner.set(grant.owner, grant)
    if (sameToken !== undefined) return [`${describeGrant(sameToken)} and ${describeGrant(grant)} have one token`]
    if (sameOwner !== undefined) return [`${describeGrant(grant)} was granted ${sameOwner.token} before`]
    return []
  })
}

/** Tokens follow the queue, and real time. */
function findMisordered(grants: readonly Grant[]): string[] {
  return grants.flatMap((later) =>
    grants.flatMap((earlier) => {
      if (earlier.token < later.token || earlier === later) return []
      const isBehind =
        earlier.ticket !== undefined && later.ticket !== undefined && earlier.ticket < later.ticket
      if (isBehind) return [`${describeGrant(later)} came behind ${describeGrant(earlier)}, and was granted before`]
      if (earlier.grantedAt < later.called) {
        return [`${describeGrant(later)} asked after ${describeGrant(earlier)} was granted, and has the lower token`]
      }
      return []
    })
  )
}

/** By their own leases, no two hold a lock at once that do not share it. */
function findOverlaps(grants: readonly Grant[]): string[] {
  return grants.flatMap((one, i) =>
    grants.slice(i + 1).flatMap((other) => {
      if (one.shared && other.shared) return []
      const from = Math.max(one.grantedAt, other.grantedAt)
      const until = Math.min(one.until, other.until)
      return from < until ? [`${describeGrant(one)} and ${describeGrant(other)} both hold it at ${from}`] : []
    })
  )
}

function findEarlyLosses(grants: readonly Grant[]): string[] {
  return grants.flatMap((grant) => {
    const { lostAt, until, releasedAt } = grant
    if (lostAt === undefined || releasedAt !== undefined || lostAt >= until) return []
    return [`${describeGrant(grant)} lost at ${lostAt} what it held until ${until}`]
  })
}

/** What is wrong with a guarded list that reads `elements` in the end. */
export function checkFencedList(elements: readonly string[], appends: readonly Append[]): string[] {
  const violations: string[] = []
  const byElement = new Map(appends.map((append) => [append.element, append]))
  let last = 0
  for (const [i, element] of elements.entries()) {
    const append = byElement.get(element)
    if (append === undefined) violations.push(`${element} is of nobody`)
    else if (append.outcome === 'failed') violations.push(`${element} is there, and was refused`)
    if (elements.indexOf(element) !== i) violations.push(`${element} is there twice`)
    const token = append?.token ?? last
    if (token < last) violations.push(`${element}, of token ${token}, stands behind token ${last}`)
    last = Math.max(last, token)
  }
  const present = new Set(elements)
  for (const { element, outcome } of appends) {
    if (outcome === 'ok' && !present.has(element)) violations.push(`${element} was written and is lost`)
  }
  return violations
}
