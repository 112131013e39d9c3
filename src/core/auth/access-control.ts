import type { TimeDeps } from '../../base/platform/clock.ts'
import { LruMap } from '../../base/platform/lru-map.ts'
import { TransientMap } from '../../base/platform/transient-map.ts'
import { isExpired, type Policy } from '../../base/protocol/access/policy.ts'
import { issuerOf } from '../../base/protocol/access/principal.ts'
import { TOKEN_REPLACEMENT } from '../../base/protocol/access/token-replacement.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { type Failure, failure, type OrFailure } from '../../base/protocol/errors.ts'
import type { AccessReport, Safeguards } from '../../base/protocol/health/access.ts'
import type { TlsProblem } from '../../base/protocol/health/report.ts'
import type { KeySpan } from '../../base/protocol/reads/scan.ts'
import { REQUEST_DELAY_MS_MAX } from '../../base/protocol/timing.ts'
import { isSameHash, sha256 } from '../../client/auth/cryptography.ts'
import { isVisitorToken } from '../../client/auth/visitor-token.ts'
import { type Account, Accounts } from './accounts.ts'
import type { AuditEvent, AuditLog, Origin } from './audit-log.ts'
import {
  Caller,
  type CallerContext,
  type Credentials,
  checkNeeds,
  NOT_FOR_VISITORS
} from './caller.ts'
import { type HistoryRate, historyRateOf } from './history-rate.ts'
import { ADDRESSES_MAX, LoginThrottle } from './login-throttle.ts'
import { type Action, ADMIN_PERMISSIONS, type Need, type Permissions } from './permissions.ts'
import { RateLimits } from './rate-limits.ts'
import { UserCounters } from './user-counters.ts'
import { type VerifyToken, Visitors } from './visitors.ts'

export type LoginResult = OrFailure<{ readonly caller: Caller }>

interface AccessControlDeps extends TimeDeps {
  /** The date in Unix ms, which decides when tokens expire. It jumps when the clocks are set. */
  readonly time: () => number
  /** The date minus cluster time. */
  readonly clockOffsetMs: () => number
  /** The tokens that give admin rights on this node's HTTP API. */
  readonly adminToken?: string | readonly string[] | undefined
  readonly audit?: AuditLog | undefined
  readonly safeguards?: Safeguards | undefined
  readonly certificates?: { readonly problem: TlsProblem | undefined } | undefined
  readonly verifyToken?: VerifyToken | undefined
}

type LoginOrigin = Origin & {
  readonly requestId?: string
  /** Lets a `client` use the node's HTTP token. */
  readonly isOnHttpPort?: boolean
}

const ANONYMOUS = '(anonymous)'
const LOGIN: Action = { call: 'login', category: 'other', needs: [] }
const HTTP_TOKEN: Credentials = {
  user: '(http-token)',
  principal: '',
  resolve: () => ADMIN_PERMISSIONS
}
const INVALID = failure(
  'unauthenticated',
  'the token is not valid; it may have been replaced by a new one, or its user may have been ' +
    'removed'
)
const EXPIRED = failure(
  'unauthenticated',
  'the token has expired; an admin can renew it with "keymesh user token NAME"'
)
const KEY_WITHOUT_USER = failure(
  'unauthenticated',
  'the access key belongs to no current user; create a new key with "keymesh s3 add-key ' +
    '--user NAME"'
)
const THROTTLED: Failure = {
  ...failure(
    'overloaded',
    'too many logins from this address have failed; check the token and retry later'
  ),
  retryAfterMs: REQUEST_DELAY_MS_MAX
}
const TOKEN_ADVICE: Readonly<Partial<Record<Origin['via'], string>>> = {
  client:
    '; set KEYMESH_TOKEN, KEYMESH_TOKEN_FILE or the token option, and connect to the client ' +
    'address of a node (port 7201 by default). Clients cannot log in with the cluster key',
  http: '; send "Authorization: Bearer TOKEN"'
}

/** What to do about a node that requires a token only because it has a cluster key. */
export const NO_HTTP_TOKEN =
  "this node has a cluster key but no HTTP token, so it admits only users' tokens. Send one, " +
  'start the node with --http-token-file (the option httpToken), or admit everyone with --insecure'

export const isAnonymous = ({ user }: Caller): boolean => user === ANONYMOUS

export const tokenRequired = (via: Origin['via']): Failure =>
  failure('unauthenticated', `this cluster requires a token${TOKEN_ADVICE[via] ?? ''}`)

/** Authenticates the callers of one node, and keeps their permissions up to date. */
export class AccessControl {
  /**
   * False if there is nothing to check or audit. It is true until the node has a cluster map,
   * because a call that waits for the map must be stopped if that map requires tokens.
   */
  isActive = true
  readonly logins = { ok: 0, failed: 0 }
  readonly counters = new UserCounters()
  readonly #deps: AccessControlDeps
  readonly #context: CallerContext
  readonly #adminHashes: readonly Uint8Array[]
  readonly #visitors: Visitors
  readonly #throttle = new LoginThrottle()
  /**
   * The addresses that have logged in with the HTTP token. Failed logins by other callers never
   * delay these addresses.
   */
  readonly #adminAddresses = new LruMap<string, true>(ADDRESSES_MAX)
  readonly #tokenless = new LruMap<string, Origin & { readonly at: number }>(ADDRESSES_MAX)
  #map: ClusterMap | undefined
  #nextExpiry = Number.POSITIVE_INFINITY

  constructor(deps: AccessControlDeps) {
    const { clock, audit, adminToken } = deps
    this.#deps = deps
    this.#adminHashes = [adminToken ?? []].flat().map((token) => sha256(token))
    this.#context = {
      clock,
      audit,
      accounts: new Accounts(),
      rates: new RateLimits(clock),
      counters: this.counters,
      lockEndOf: (date) => Math.max(1, date - deps.clockOffsetMs()),
      partitions: () => this.#map?.settings.partitions ?? 1,
      generation: 0,
      rechecks: new TransientMap(),
      refusals: { unauthenticated: 0, forbidden: 0 }
    }
    this.#visitors = new Visitors({ ...deps, accounts: () => this.#context.accounts })
    this.#recordOwn('start', { call: 'start', category: 'other', needs: [] })
  }

  get policy(): Policy {
    return this.#context.accounts.policy
  }

  /** Which callers this node admits. Once all need a token, the HTTP token makes no difference. */
  get report(): AccessReport | undefined {
    const { safeguards } = this.#deps
    const { isEnabled, users } = this.policy
    if (safeguards === undefined) return undefined
    if (isEnabled) return { ...safeguards, token: undefined, hasIssuerWithoutAuth: false }
    return { ...safeguards, hasIssuerWithoutAuth: users.some(({ token }) => token.issuerKey) }
  }

  get tlsProblem(): TlsProblem | undefined {
    return this.#deps.certificates?.problem
  }

  /** The epoch of the cluster map that `policy` comes from. */
  get epoch(): number {
    return this.#map?.epoch ?? 0
  }

  get isEnabled(): boolean {
    return this.policy.isEnabled
  }

  /** Whether the node requires a token only because it has a cluster key. */
  get lacksHttpToken(): boolean {
    return this.#deps.adminToken?.length === 0 && !this.isEnabled
  }

  get audit(): AuditLog | undefined {
    return this.#deps.audit
  }

  /** The number of refused requests for each error code. */
  get refusals(): Readonly<Record<string, number>> {
    return this.#context.refusals
  }

  get throttled(): RateLimits['throttled'] {
    return this.#context.rates.throttled
  }

  /** The origins passed to `onTokenlessUse`, each with the monotonic time of its last use. */
  get tokenless(): Iterable<Origin & { readonly at: number }> {
    return this.#tokenless.entries().map(([, use]) => use)
  }

  /** Must be called before anything is served under `map`. */
  onMap(map: ClusterMap): void {
    const before = this.#map
    if (before !== undefined && map.epoch < before.epoch) return
    this.#map = map
    this.isActive = map.policy !== undefined || this.audit !== undefined
    if (before !== undefined && this.audit !== undefined) this.#recordNodeChanges(before, map)
    if (map.policy === undefined) return
    this.#context.accounts = new Accounts(map)
    this.counters.forgetRemoved(this.#context.accounts)
    this.#recheck()
  }

  tick(): void {
    this.audit?.tick()
    const mayExpire = Number.isFinite(this.#nextExpiry)
    if (mayExpire && this.#deps.time() >= this.#nextExpiry) this.#recheck()
  }

  /** Tokens may have expired, or be valid again and expire later. */
  onDateChange(): void {
    this.#recheck()
  }

  /** A caller without a token. It may do everything until authentication is enabled. */
  anonymous(origin: Origin): Caller {
    const resolve = () => (this.isEnabled ? tokenRequired(origin.via) : ADMIN_PERMISSIONS)
    return new Caller(this.#context, { user: ANONYMOUS, principal: '', resolve }, origin)
  }

  /** Remembers a caller without a token for `keymesh auth status`. */
  onTokenlessUse(origin: Origin): void {
    const at = this.#deps.clock.monotonic()
    this.#tokenless.set(`${origin.via} ${origin.address}`, { ...origin, at })
  }

  /**
   * Accepts the token of a user or visitor, or the node's HTTP token. A user's token is answered
   * synchronously even after failures from the same address: it cannot be guessed, and one
   * misconfigured program must not lock out the others behind the same proxy.
   */
  login(token: string, origin: LoginOrigin, done: (result: LoginResult) => void): void {
    if (isVisitorToken(token)) return this.#loginVisitor(token, origin, done)
    const { address } = origin
    const account = this.#context.accounts.withToken(token)
    if (account !== undefined && !isExpired(account.token, this.#deps.time())) {
      done(this.#accept(this.#credentialsOf(account), origin))
      return
    }
    const adminHashes = origin.via === 'client' && !origin.isOnHttpPort ? [] : this.#adminHashes
    const isAdmin = adminHashes.some((hash) => isSameHash(sha256(token), hash))
    const now = this.#deps.clock.monotonic()
    const waitMs =
      isAdmin && this.#adminAddresses.has(address) ? 0 : this.#throttle.waitMs(address, now)
    if (waitMs > REQUEST_DELAY_MS_MAX) {
      done(this.#reject(account, THROTTLED, origin))
      return
    }
    if (isAdmin) this.#adminAddresses.set(address, true)
    else this.#throttle.onFailure(address, now)
    const result = isAdmin
      ? this.#accept(HTTP_TOKEN, origin)
      : this.#reject(account, account === undefined ? INVALID : EXPIRED, origin)
    if (waitMs === 0) done(result)
    else this.#deps.timers.after(waitMs, () => done(result))
  }

  /** Failures cause no delay: signatures cannot be guessed, and expired tokens are common. */
  #loginVisitor(token: string, origin: LoginOrigin, done: (result: LoginResult) => void): void {
    this.#visitors.login(token, origin, (result) => {
      if ('code' in result) return done(this.#reject(undefined, result, origin))
      this.#nextExpiry = Math.min(this.#nextExpiry, this.#visitors.nextExpiry(this.#deps.time()))
      done(this.#accept(result, origin))
    })
  }

  historyRateOf(principal: string): HistoryRate | undefined {
    return historyRateOf(this.#context, principal)
  }

  /** Logs in the owner of a verified S3 access key. `user` is undefined if the key has no owner. */
  loginAs(user: string | undefined, origin: LoginOrigin): LoginResult {
    const resolve = (): Permissions | Failure => {
      if (user === undefined) return this.isEnabled ? KEY_WITHOUT_USER : ADMIN_PERMISSIONS
      const account = this.#context.accounts.named(user)
      if (account === undefined) return KEY_WITHOUT_USER
      return isExpired(account.token, this.#deps.time()) ? EXPIRED : account.permissions
    }
    const refusal = checkNeeds('', resolve(), [])
    if (refusal !== undefined) return this.#reject(undefined, refusal, origin)
    return this.#accept({ user: user ?? ANONYMOUS, principal: user ?? '', resolve }, origin)
  }

  /** Counts and audits a wrong S3 signature. Returns how many ms to delay the refusal. */
  onFailedLogin(origin: LoginOrigin): number {
    const now = this.#deps.clock.monotonic()
    const waitMs = this.#throttle.waitMs(origin.address, now)
    if (waitMs <= REQUEST_DELAY_MS_MAX) this.#throttle.onFailure(origin.address, now)
    this.#reject(undefined, INVALID, origin)
    return Math.min(waitMs, REQUEST_DELAY_MS_MAX)
  }

  /** Checks a user whom another node has authenticated. An empty `principal` may do everything. */
  checkPrincipal(principal: string, needs: readonly Need[]): Failure | undefined {
    if (principal === '') return undefined
    if (issuerOf(principal) !== undefined) return NOT_FOR_VISITORS
    const account = this.#context.accounts.named(principal)
    return checkNeeds(principal, account?.permissions ?? INVALID, needs)
  }

  /** The parts of `span` that `principal` may read, in order. */
  readableParts(principal: string, span: KeySpan): readonly KeySpan[] {
    if (principal === '') return [span]
    return this.#context.accounts.named(principal)?.permissions.readableParts(span) ?? []
  }

  #credentialsOf({ name, token }: Account): Credentials {
    const resolve = (): Permissions | Failure => {
      const account = this.#context.accounts.withHash(token.hash)
      if (account?.name !== name) return this.#revocationOf(name, token.hash)
      return isExpired(account.token, this.#deps.time()) ? EXPIRED : account.permissions
    }
    return { user: name, principal: name, resolve }
  }

  #revocationOf(name: string, oldHash: Uint8Array): Failure {
    const account = this.#context.accounts.named(name)
    if (!account?.permissions.allows({ permission: 'admin' })) return INVALID
    return { ...INVALID, replacement: TOKEN_REPLACEMENT.encode({ oldHash, token: account.token }) }
  }

  #accept(credentials: Credentials, origin: LoginOrigin): LoginResult {
    const { address, via } = origin
    this.logins.ok++
    this.#recordLogin(credentials.user, 'ok', origin)
    return { ok: true, caller: new Caller(this.#context, credentials, { address, via }) }
  }

  #reject(account: Account | undefined, failed: Failure, origin: LoginOrigin): LoginResult {
    this.logins.failed++
    this.#recordLogin(account?.name ?? ANONYMOUS, failed.code, origin)
    return { ok: false, failure: failed }
  }

  #recordLogin(user: string, outcome: string, origin: LoginOrigin): void {
    const { address, via, requestId = '' } = origin
    this.audit?.record({ event: 'login', user, action: LOGIN, outcome, requestId, address, via })
  }

  #recheck(): void {
    this.#context.generation++
    const now = this.#deps.time()
    this.#nextExpiry = Math.min(
      this.#context.accounts.nextExpiry(now),
      this.#visitors.nextExpiry(now)
    )
    for (const recheck of this.#context.rechecks.values()) recheck()
  }

  /**
   * Audits node joins and state changes by comparing the maps, because they can happen without a
   * user's request.
   */
  #recordNodeChanges(before: ClusterMap, after: ClusterMap): void {
    const states = new Map(before.nodes.map(({ id, state }) => [id, state]))
    for (const { id: node, state, addresses } of after.nodes) {
      if (states.get(node) === state) continue
      const call = states.has(node) ? 'node state' : 'node join'
      const details = { node, state, addresses }
      this.#recordOwn('change', { call, category: 'change', needs: [], details })
    }
  }

  #recordOwn(event: AuditEvent['event'], action: Action): void {
    const origin = { user: '(node)', address: '', via: 'node' } as const
    this.audit?.record({ event, ...origin, action, outcome: 'ok', requestId: '' })
  }
}
