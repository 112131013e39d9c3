/** A grant as its holder saw it. Times are in ms, from one clock. */
export interface Grant {
  readonly lock: string
  readonly owner: string
  readonly shared: boolean
  /** Undefined if the lock was granted without queueing. */
  readonly ticket: number | undefined
  readonly token: number
  /** When the acquire was sent. `grantedAt` is when the holder received the grant. */
  readonly called: number
  readonly grantedAt: number
  /** When the lock was released or the lease ended. */
  until: number
  /** When the holder learned that the lock was lost, if it was. */
  lostAt: number | undefined
  /** When the holder sent the release, if it did. */
  releasedAt: number | undefined
}

/** A waiter that learned at `lostAt` that it had left the queue. Its lease ran until `until`. */
export interface LostWaiter {
  readonly owner: string
  readonly until: number
  readonly lostAt: number
}

/** An append to a list, made of a read and a fenced write. */
export interface Append {
  readonly element: string
  readonly token: number
  readonly outcome: 'ok' | 'failed' | 'unknown'
}

/** Returns a message for each violation. */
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

/** Each acquire must have one grant, and each grant a unique token. */
function findDuplicates(grants: readonly Grant[]): string[] {
  const byToken = new Map<number, Grant>()
  const byOwner = new Map<string, Grant>()
  return grants.flatMap((grant) => {
    const sameToken = byToken.get(grant.token)
    const sameOwner = byOwner.get(grant.owner)
    byToken.set(grant.token, grant)
    byOwner.set(grant.owner, grant)
    if (sameToken !== undefined)
      return [`${describeGrant(sameToken)} and ${describeGrant(grant)} share a token`]
    if (sameOwner !== undefined)
      return [`${describeGrant(grant)} was granted ${sameOwner.token} before`]
    return []
  })
}

/** Tokens must increase in queue order and in real time. */
function findMisordered(grants: readonly Grant[]): string[] {
  return grants.flatMap((later) =>
    grants.flatMap((earlier) => {
      if (earlier.token < later.token || earlier === later) return []
      const isBehind =
        earlier.ticket !== undefined && later.ticket !== undefined && earlier.ticket < later.ticket
      if (isBehind)
        return [`${describeGrant(later)} overtook ${describeGrant(earlier)} in the queue`]
      if (earlier.grantedAt < later.called) {
        return [
          `${describeGrant(later)} started after ${describeGrant(earlier)} was granted, but ` +
            'has the lower token'
        ]
      }
      return []
    })
  )
}

/** Two leases may overlap only if both are shared. */
function findOverlaps(grants: readonly Grant[]): string[] {
  return grants.flatMap((one, i) =>
    grants.slice(i + 1).flatMap((other) => {
      if (one.shared && other.shared) return []
      const from = Math.max(one.grantedAt, other.grantedAt)
      const until = Math.min(one.until, other.until)
      return from < until
        ? [`${describeGrant(one)} and ${describeGrant(other)} both hold the lock at ${from}`]
        : []
    })
  )
}

function findEarlyLosses(grants: readonly Grant[]): string[] {
  return grants.flatMap((grant) => {
    const { lostAt, until, releasedAt } = grant
    if (lostAt === undefined || releasedAt !== undefined || lostAt >= until) return []
    return [`${describeGrant(grant)} lost the lock at ${lostAt}; its lease ran until ${until}`]
  })
}

/** A waiter keeps its place for as long as its lease runs. */
export function checkWaiters(waiters: readonly LostWaiter[]): string[] {
  return waiters
    .filter(({ lostAt, until }) => lostAt < until)
    .map(
      ({ owner, lostAt, until }) =>
        `${owner} lost its place at ${lostAt}; its lease ran until ${until}`
    )
}

/** Checks the final `elements` of a list that was written only with fenced writes. */
export function checkFencedList(elements: readonly string[], appends: readonly Append[]): string[] {
  const violations: string[] = []
  const byElement = new Map(appends.map((append) => [append.element, append]))
  let last = 0
  for (const [i, element] of elements.entries()) {
    const append = byElement.get(element)
    if (append === undefined) violations.push(`${element} was never appended`)
    else if (append.outcome === 'failed')
      violations.push(`${element} is present although its append was refused`)
    if (elements.indexOf(element) !== i) violations.push(`${element} occurs twice`)
    const token = append?.token ?? last
    if (token < last) violations.push(`${element} with token ${token} follows token ${last}`)
    last = Math.max(last, token)
  }
  const present = new Set(elements)
  for (const { element, outcome } of appends) {
    if (outcome === 'ok' && !present.has(element))
      violations.push(`${element} was written and is lost`)
  }
  return violations
}
