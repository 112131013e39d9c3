import type { Cancel, Clock } from '../../base/platform/clock.ts'
import type { TransientMap } from '../../base/platform/transient-map.ts'
import type { KeyPermission, Role } from '../../base/protocol/access/policy.ts'
import { issuerOf } from '../../base/protocol/access/principal.ts'
import { type Failure, failure } from '../../base/protocol/errors.ts'
import { hex } from '../../base/protocol/ids.ts'
import { RETRY_MS } from '../../base/protocol/timing.ts'
import { derive } from '../../client/auth/cryptography.ts'
import type { Accounts } from './accounts.ts'
import type { AuditEvent, AuditLog, Origin } from './audit-log.ts'
import { type Action, describeNeed, type Need, Permissions } from './permissions.ts'
import { BYTES_PER_REQUEST, type RateLimits } from './rate-limits.ts'
import type { Counters, UserCounters } from './user-counters.ts'

/** The state that all callers of a node share. */
export interface CallerContext {
  readonly clock: Clock
  readonly audit: AuditLog | undefined
  readonly rates: RateLimits
  readonly counters: UserCounters
  /** Converts a date to the `endsAt` of a lock. */
  readonly lockEndOf: (date: number) => number
  readonly partitions: () => number
  accounts: Accounts
  /** Grows when the policy changes or a token expires. */
  generation: number
  /** These functions run each time `generation` has grown. */
  readonly rechecks: TransientMap<unknown, () => void>
  readonly refusals: Record<string, number>
}

export interface Credentials {
  readonly user: string
  readonly principal: string
  /** Returns the permissions under the current policy, or why the caller is not authenticated. */
  readonly resolve: () => Permissions | Failure
  /** Set for a visitor. */
  readonly lockTtlMsMax?: number
  /** Set for a visitor: the date at which its token expires, in Unix ms. */
  readonly expiresAt?: number
}

const MUST_NAME_KEYS = failure('forbidden', 'this caller must name each key that it deletes')
export const NOT_FOR_VISITORS = failure(
  'forbidden',
  'a visitor token does not allow this request; use the token of a user'
)
const NOT_AUDITED = failure(
  'unavailable',
  'this node refuses requests because it cannot write its audit log; use another node'
)
/**
 * Identical range requests within this time share one audit line, because a scan, backup or restore
 * sends one to each partition.
 */
const SAME_RANGE_MS = 1_000

/**
 * Returns the refusal, or undefined if `permissions` meet all `needs`. All protocols use this
 * check.
 */
export function checkNeeds(
  user: string,
  permissions: Permissions | Failure,
  needs: readonly Need[]
): Failure | undefined {
  if (!(permissions instanceof Permissions)) return permissions
  for (const need of needs) {
    if (permissions.allows(need)) continue
    if (need.permission === 'node') return failure('forbidden', 'only nodes may send this command')
    return failure('forbidden', `user ${user} lacks ${describeNeed(need)}`)
  }
  return undefined
}

/** Counts and returns the refusal of a principal that must wait for its rate. */
export function refuseForRate(
  { counters, rates }: CallerContext,
  principal: string,
  rate: number,
  waitMs: number
): Failure {
  counters.of(principal).limited++
  rates.onThrottled(principal)
  const message = `user ${principal} exceeds its rate of ${rate} requests per second; retry later`
  // The caller tries again soon, because its rate may be raised.
  return { ...failure('overloaded', message), retryAfterMs: Math.min(waitMs, RETRY_MS) }
}

/** The identity of one connection. Its permissions follow the policy as that changes. */
export class Caller {
  /** The name in the audit log. It is in parentheses if the caller is not a user. */
  readonly user: string
  /** The name to send in `Request.principal`; empty if the caller has no user's token. */
  readonly principal: string
  /** The user who signed the token, if the caller is a visitor. */
  readonly issuer: string | undefined
  readonly origin: Origin
  readonly #context: CallerContext
  readonly #counters: Counters
  readonly #resolve: Credentials['resolve']
  readonly #lockTtlMsMax: number
  readonly #expiresAt: number | undefined
  #permissions: Permissions | Failure
  #generation: number
  #lastRange = { id: '', at: 0 }

  constructor(context: CallerContext, credentials: Credentials, origin: Origin) {
    const { user, principal, resolve, lockTtlMsMax = Number.POSITIVE_INFINITY } = credentials
    this.#lockTtlMsMax = lockTtlMsMax
    this.#expiresAt = credentials.expiresAt
    this.user = user
    this.principal = principal
    this.issuer = issuerOf(principal)
    this.origin = origin
    this.#context = context
    this.#counters = context.counters.of(principal)
    this.#resolve = resolve
    this.#permissions = resolve()
    this.#generation = context.generation
  }

  get roles(): readonly Role[] {
    const { users, roles } = this.#context.accounts.policy
    const user = users.find(({ name }) => name === this.principal)
    return roles.filter(({ name }) => user?.roles.includes(name))
  }

  /** The prefixes that the caller was granted. An admin needs none. */
  prefixes(permission: KeyPermission): readonly Uint8Array[] {
    const current = this.#current()
    return current instanceof Permissions ? current.roles.flatMap((role) => role[permission]) : []
  }

  /**
   * Returns a refusal unless the caller meets all `needs`. Unlike `authorize`, writes no audit
   * line.
   */
  check(needs: readonly Need[]): Failure | undefined {
    return checkNeeds(this.user, this.#current(), needs)
  }

  #current(): Permissions | Failure {
    if (this.#generation !== this.#context.generation) {
      this.#generation = this.#context.generation
      this.#permissions = this.#resolve()
    }
    return this.#permissions
  }

  /**
   * Audits and returns the refusal if a permission is missing, and also refuses while a required
   * audit log is failing. If the result is undefined, run the action and then call `record`.
   */
  authorize(action: Action, requestId = ''): Failure | undefined {
    if (action.category === 'read' || action.category === 'write') this.#counters.requests++
    const isExcluded = this.issuer !== undefined && action.excludesVisitors
    const refusal = isExcluded
      ? NOT_FOR_VISITORS
      : (this.check(action.needs) ?? this.#checkTtl(action))
    if (refusal !== undefined) {
      this.recordRefusal(action, refusal, requestId)
      return refusal
    }
    const isBlocked = this.#context.audit?.refusesRequests === true && action.category !== 'other'
    return isBlocked ? NOT_AUDITED : undefined
  }

  /** Whether neither `authorize` nor `throttle` would refuse a write. It counts nothing. */
  allowsNow({ needs }: Action): boolean {
    const isBlocked = this.#context.audit?.refusesRequests === true
    return !isBlocked && this.check(needs) === undefined && this.waitMs === 0
  }

  /**
   * Declines the step of a clear if each delete must be authorized, charged or audited by itself.
   * That is not recorded as a refusal, because the client then names the keys.
   */
  declines(action: Action): Failure | undefined {
    if (!action.isClearStep) return undefined
    const isPlain = this.rate === undefined && !this.isAudited(action) && this.allowsNow(action)
    return isPlain ? undefined : MUST_NAME_KEYS
  }

  /** Counts and audits a write that `allowsNow` has let pass, once it has been answered. */
  recordAllowed(action: Action, outcome: string | undefined, requestId: string): void {
    this.#counters.requests++
    if (outcome !== undefined) this.record(action, outcome, requestId)
  }

  #checkTtl({ lockTtlMs = 0 }: Action): Failure | undefined {
    if (lockTtlMs <= this.#lockTtlMsMax) return undefined
    const message =
      `the lock has a ttl of ${lockTtlMs} ms; the maximum for this visitor token is ` +
      `${this.#lockTtlMsMax} ms. Use a shorter ttl and renew the lock, or issue a longer token`
    return failure('forbidden', message)
  }

  /** The cluster time at which the locks that this caller acquires or renews must end, if any. */
  get locksEndAt(): number | undefined {
    return this.#expiresAt && this.#context.lockEndOf(this.#expiresAt)
  }

  /** Requests per second, or undefined if there is no limit. */
  get rate(): number | undefined {
    const current = this.#current()
    return current instanceof Permissions ? current.rate : undefined
  }

  /** How long the caller's rate delays its next request. */
  get waitMs(): number {
    const { rate } = this
    return rate === undefined ? 0 : this.#context.rates.waitMs(this.principal, rate)
  }

  /** Counts and returns a refusal if the caller must wait. */
  throttle(action?: Action): Failure | undefined {
    const { rate, principal } = this
    if (rate === undefined) return undefined
    const waitMs = this.#context.rates.waitMs(principal, rate, this.#shareOf(action))
    return waitMs === 0 ? undefined : refuseForRate(this.#context, principal, rate, waitMs)
  }

  /** Counts requests, and the bytes of a request or reply, towards the caller's rate. */
  charge(requests: number, bytes: number, action?: Action): void {
    const { rate } = this
    if (rate === undefined) return
    const share = this.#shareOf(action)
    const cost = share * (requests + Math.floor(bytes / (share * BYTES_PER_REQUEST)))
    this.#context.rates.charge(this.principal, rate, cost)
  }

  /** The pages of all partitions make up one request, however the client groups them. */
  #shareOf(action: Action | undefined): number {
    const pages = action?.scannedPartitions
    return pages ? Math.min(1, pages / this.#context.partitions()) : 1
  }

  /** Adds the keys of Redis commands if the node has an audit log. Throws Malformed. */
  withKeys(action: Action): Action {
    const { redisBody, category } = action
    const needs = redisBody && this.#context.audit?.redisNeeds?.(redisBody, category === 'write')
    return needs === undefined ? action : { ...action, needs }
  }

  isAudited(action: Action): boolean {
    return this.#context.audit?.includes(action) === true
  }

  /** `outcome` is `ok` or an error code. */
  record(action: Action, outcome: string, requestId = ''): void {
    if (this.isAudited(action)) this.#audit({ event: action.category, action, outcome, requestId })
  }

  recordRefusal(action: Action, { code }: Failure, requestId: string): void {
    const { refusals } = this.#context
    refusals[code] = (refusals[code] ?? 0) + 1
    this.#counters.denied++
    this.#audit({ event: 'refusal', action, outcome: code, requestId })
  }

  /** Calls `onRefusal` once if the caller loses the right to an action that is in progress. */
  onRevoked(action: Action, onRefusal: (refusal: Failure) => void, requestId = ''): Cancel {
    const { rechecks } = this.#context
    const recheck = (): void => {
      const refusal = this.check(action.needs)
      // Skip the refusal if this recheck is no longer registered: an earlier recheck may have ended
      // the action.
      if (refusal === undefined || !rechecks.delete(recheck)) return
      this.recordRefusal(action, refusal, requestId)
      onRefusal(refusal)
    }
    rechecks.set(recheck, recheck)
    return () => void rechecks.delete(recheck)
  }

  /**
   * Maps a name that the user chose, such as a session id, to 32 bytes that no other user can
   * produce. All nodes compute the same bytes. Returns undefined if the caller is not a user.
   */
  scoped(...name: readonly (string | number)[]): Uint8Array | undefined {
    const [key] = this.#context.accounts.policy.identityKeys
    if (key === undefined || this.principal === '') return undefined
    return derive(key, this.principal, ...name)
  }

  #audit(event: Omit<AuditEvent, 'user' | keyof Origin>): void {
    const { audit } = this.#context
    if (audit === undefined || this.#repeatsRange(event)) return
    audit.record({ ...event, ...this.origin, user: this.user })
  }

  #repeatsRange({ action, outcome, requestId }: Omit<AuditEvent, 'user' | keyof Origin>): boolean {
    const { category, needs } = action
    if (category === 'write' || needs.some((need) => 'key' in need)) return false
    const spans = needs.flatMap((need) => ('span' in need ? need.span : []))
    if (spans.length === 0) return false
    const bounds = spans.flatMap(({ start, end }) => [hex(start), end && hex(end)])
    // Ignore the request id of a libp2p client, because each request of its scan has a new one.
    // Over HTTP they share one id.
    const request = this.origin.via === 'client' ? '' : requestId
    const id = [action.call, outcome, request, bounds].join()
    const at = this.#context.clock.monotonic()
    if (id === this.#lastRange.id && at < this.#lastRange.at + SAME_RANGE_MS) return true
    this.#lastRange = { id, at }
    return false
  }
}
