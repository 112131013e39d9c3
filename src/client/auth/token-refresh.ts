import type { Cancel, TimeDeps } from '../../base/platform/clock.ts'
import { errorMessage } from '../../base/platform/errors.ts'
import type { Random } from '../../base/platform/random.ts'
import { CODES, type Failure, failure, type OrFailure } from '../../base/protocol/errors.ts'
import { DIAL_FAILURES } from '../../base/transport/errors.ts'
import type {
  DialFailure,
  Link,
  PeerId,
  TransportHandlers
} from '../../base/transport/transport.ts'
import { type BackOffPolicy, backOff } from '../routing/calls/retry.ts'
import type { RouterTransport, TokenEvents } from '../routing/calls/types.ts'
import { isWellFormedToken, type TokenSource } from './token.ts'
import { unverifiedClaims, VISITOR_TTL_MS_MAX } from './visitor-token.ts'

/** The part of a token's lifetime after which it is replaced. */
const REFRESH_SHARE = 2 / 3
const RETRIES: BackOffPolicy = { firstMs: 200, maxMs: 5_000, jitter: 'equal' }
/** For this long, the refusal of a new token is final. Later it may just have expired unused. */
const NEW_TOKEN_MS = 15_000
const REFRESHED = 'the token was refreshed'
const CLOSED = failure('closed', CODES.closed.advice)
const refusalOf = (reason: string): Failure =>
  failure('unauthenticated', `the nodes refuse the new token: ${reason}`)
export const LOGGED_OUT = failure(
  'unauthenticated',
  'the token function has returned null, so nobody is logged in'
)

export type RefreshOutcome = OrFailure<object>
type Waiter = (failed?: Failure) => void

interface TokenRefreshDeps extends TimeDeps {
  readonly warn: (message: string, code: string) => void
  /** Resolves with null if nobody is logged in. */
  readonly readToken: (signal: AbortSignal) => Promise<string | null>
  readonly random: Random
}

/**
 * Keeps a client logged in by calling its token function: before a visitor's token expires, when
 * a node refuses any token, and on request. A link has one token for life, so a new token closes
 * all links. Watches, locks and calls in flight survive that like any lost link.
 */
export class TokenRefresh implements TokenEvents {
  onNewCaller = (): void => {}
  onLoginNeeded = (): void => {}
  /** Grows whenever the permissions may have changed, because a refresh has led to a login. */
  logins = 0
  /** Identifies the visitor of the current token. Undefined for a user's own token. */
  visitor: string | undefined
  /** Grows with each token that may be somebody else's. A user's token does not name its user. */
  callerChanges = 0
  readonly #deps: TokenRefreshDeps
  /** The callers of `refreshNow` wait first for the token function, and then for a node. */
  readonly #awaitingToken = new Set<Waiter>()
  readonly #awaitingLogin = new Set<Waiter>()
  /** The function that closes each link. */
  readonly #links = new Map<PeerId, () => void>()
  /** The token of each login in progress, by address. */
  readonly #sent = new Map<string, string>()
  /** The dials that wait for the first call of the token function. */
  readonly #heldDials: (() => void)[] = []
  #token: string
  /**
   * - `none`: the token function has returned nothing yet.
   * - `untried`: the token is the first or replaces a refused one, and no node has accepted it.
   */
  #state: 'none' | 'untried' | 'accepted' | 'refused' | 'logged-out'
  /** On the wall clock, because the monotonic one may stop while the device sleeps. */
  #receivedAt: number
  /** The consecutive calls of the token function that have led to no login. */
  #attempts = 0
  /** Set while the token function is running, or a call of it is waiting for its back-off. */
  #reading: AbortController | undefined
  /** Only then does null log out. Otherwise it may mean that the next token is not ready yet. */
  #isRequested: boolean
  #wasNull = false
  #isFirstCaller = true
  #isLoginDue = false
  #hasWarned = false
  #isStopped = false
  #problem: string | undefined
  #stopTimer: Cancel = () => {}

  /** Without `token`, the first dial calls the token function. */
  constructor(token: string | undefined, deps: TokenRefreshDeps) {
    this.#deps = deps
    this.#token = token ?? ''
    this.#state = token === undefined ? 'none' : 'untried'
    this.#isRequested = token === undefined
    this.visitor = visitorOf(this.#token)
    this.#receivedAt = deps.clock.wall()
  }

  readonly source: TokenSource = (address) => {
    this.#sent.set(address, this.#token)
    return this.#token
  }

  /** Whether no logout, and no login of anybody else, can have followed the client's creation. */
  get isFirstCaller(): boolean {
    return this.#isFirstCaller && !this.hasSessionEnded
  }

  /** Whether the client has no valid token, and the token function says that there is none. */
  get hasSessionEnded(): boolean {
    return this.#wasNull && !this.#hasToken
  }

  get logout(): Failure | undefined {
    return this.#state === 'logged-out' ? LOGGED_OUT : undefined
  }

  /** Why the client has no valid token, unless it is merely fetching the next one. */
  get outage(): Failure | undefined {
    if (this.hasSessionEnded) return LOGGED_OUT
    if (this.#state !== 'refused' || this.#problem === undefined) return undefined
    return failure('unauthenticated', `the token is no longer valid, and ${this.#problem}`)
  }

  get #hasToken(): boolean {
    return this.#state === 'untried' || this.#state === 'accepted'
  }

  /**
   * Abandons a running call of the token function, whose token may predate the new permissions.
   * A timeout or a cancellation ends only the wait.
   */
  refreshNow(timeoutMs: number, done: (outcome: RefreshOutcome) => void): Cancel {
    const waiter: Waiter = (failed) => {
      if (!this.#awaitingToken.delete(waiter) && !this.#awaitingLogin.delete(waiter)) return
      stopTimeout()
      done(failed === undefined ? { ok: true } : { ok: false, failure: failed })
    }
    const stopTimeout = this.#deps.timers.after(timeoutMs, () => {
      const cause = this.#awaitingToken.has(waiter)
        ? 'the token function has not returned'
        : 'no node has accepted the new token'
      waiter(failure('timeout', `${cause} within ${timeoutMs} ms`))
    })
    this.#awaitingToken.add(waiter)
    // Without an earlier token, nothing shows that the new one is for the same caller.
    if (this.#state === 'none') this.#isFirstCaller = false
    this.#isRequested = true
    this.#reading?.abort()
    this.#reading = undefined
    this.#attempts = 0
    this.#refresh()
    return () => waiter(failure('timeout', 'the call was cancelled'))
  }

  /** `inner` must take its tokens from `source`. */
  wrap(inner: RouterTransport): RouterTransport {
    let router: TransportHandlers | undefined
    const dial = (address: string): void => {
      if (this.#hasToken) inner.dial(address)
      else if (this.#state === 'none' && this.#problem === undefined) {
        this.#heldDials.push(() => dial(address))
        this.#refresh()
      } else this.#deps.timers.soon(() => router?.dialFailed(address, 'stale-token', this.#problem))
    }
    return {
      start: (handlers) => {
        router = handlers
        inner.start(this.#handlersFor(inner, handlers))
        this.#refreshBeforeExpiry()
      },
      dial,
      send: inner.send.bind(inner),
      close: inner.close.bind(inner),
      stop: (done) => {
        router = undefined
        this.#isStopped = true
        this.#reading?.abort()
        settle(this.#awaitingToken, CLOSED)
        settle(this.#awaitingLogin, CLOSED)
        this.#stopTimer()
        inner.stop(done)
      }
    }
  }

  onRefused(): void {
    if (this.#state === 'logged-out') return
    this.#state = 'refused'
    this.#refresh()
  }

  #handlersFor(inner: RouterTransport, router: TransportHandlers): TransportHandlers {
    const up = (link: Link): void => {
      const { peer, address = '' } = link
      const close = (): void => inner.close(peer, REFRESHED)
      if (!this.#endLogin(address)) {
        close()
        router.dialFailed(address, 'stale-token')
        return
      }
      this.#links.set(peer, close)
      this.#state = 'accepted'
      this.#attempts = 0
      router.up(link)
      if (this.#isLoginDue) this.#onLogin()
    }
    return {
      ...router,
      up,
      down: (peer, reason) => {
        if (this.#links.delete(peer)) router.down(peer, reason)
      },
      dialFailed: (address, failure, reason) =>
        router.dialFailed(address, this.#onDialFailed(address, failure, reason), reason)
    }
  }

  /** Returns whether the login has used the current token. */
  #endLogin(address: string): boolean {
    const isCurrent = this.#sent.get(address) === this.#token && this.#state !== 'logged-out'
    this.#sent.delete(address)
    return isCurrent
  }

  /** Hides a refusal from the router, which would end all calls, unless a new token is no help. */
  #onDialFailed(address: string, failure: DialFailure, reason?: string): DialFailure {
    const isCurrent = this.#endLogin(address)
    if (failure !== 'wrong-token' && failure !== 'wrong-identity') return failure
    // If other nodes accept the token, this one may not know its user yet.
    if (!isCurrent || this.#links.size > 0) return 'stale-token'
    const isNew = this.#deps.clock.wall() < this.#receivedAt + NEW_TOKEN_MS
    const isFinal = this.#state === 'untried' && isNew
    if (isFinal) settle(this.#awaitingLogin, refusalOf(reason ?? DIAL_FAILURES[failure]))
    if (isFinal) this.#refresh()
    else this.onRefused()
    return isFinal ? failure : 'stale-token'
  }

  /** Counts from the token's arrival, because the clock of a visitor's device may be wrong. */
  #refreshBeforeExpiry(): void {
    const claims = unverifiedClaims(this.#token)
    if (claims === undefined) return
    // `iat` is rounded down and `exp` up, which adds a second.
    const ttlMs = Math.min(Math.max(claims.exp - claims.iat - 1, 1) * 1_000, VISITOR_TTL_MS_MAX)
    this.#stopTimer = this.#deps.timers.after(ttlMs * REFRESH_SHARE, () => {
      this.#attempts = 0
      this.#refresh()
    })
  }

  #refresh(): void {
    const { readToken, timers, random } = this.#deps
    if (this.#reading !== undefined || this.#isStopped) return
    const delayMs = this.#attempts === 0 ? 0 : backOff(this.#attempts - 1, random, RETRIES)
    this.#reading = new AbortController()
    const { signal } = this.#reading
    const onToken = (token: string | null): void => {
      if (signal.aborted) return
      if (token === null) this.#onNull()
      // An error page must not replace a working token. Only an HTTP token can be any text.
      else if (isWellFormedToken(token) || !isWellFormedToken(this.#token)) this.#adopt(token)
      else this.#onError('its result is not the token of a user or visitor')
    }
    this.#attempts++
    this.#stopTimer()
    this.#stopTimer = timers.after(delayMs, () => {
      void readToken(signal).then(onToken, (error) => {
        if (!signal.aborted) this.#onError(errorMessage(error))
      })
    })
  }

  #onError(message: string): void {
    this.#reading = undefined
    this.#problem = `the token function failed: ${message}`
    if (this.#state === 'refused' && !this.#hasWarned) {
      this.#hasWarned = true
      this.#deps.warn(
        `calls and watches wait for a new token; ${this.#problem}`,
        'KEYMESH_NO_TOKEN'
      )
    }
    this.#releaseDials()
    settle(this.#awaitingToken, failure('unavailable', this.#problem))
    this.#refresh()
  }

  #onNull(): void {
    this.#wasNull = true
    if (this.#isRequested) this.#logOut()
    else this.#onError('it has returned null')
  }

  #logOut(): void {
    this.#reading = undefined
    this.#state = 'logged-out'
    this.#isFirstCaller = false
    this.#closeLinks()
    this.#releaseDials()
    this.onNewCaller()
    settle(this.#awaitingLogin, LOGGED_OUT)
    settle(this.#awaitingToken)
  }

  #releaseDials(): void {
    for (const dial of this.#heldDials.splice(0)) dial()
  }

  #closeLinks(): void {
    this.#isLoginDue = true
    for (const close of this.#links.values()) close()
  }

  #onLogin(): void {
    this.#isLoginDue = false
    this.logins++
    settle(this.#awaitingLogin)
  }

  #adopt(token: string): void {
    const previous = this.#token
    const wasRefused = !this.#hasToken
    const isNewCaller = this.#state !== 'none' && callerOf(token) !== callerOf(previous)
    if (isNewCaller) this.#isFirstCaller = false
    if (isNewCaller) this.callerChanges++
    if (wasRefused) this.#state = 'untried'
    this.#token = token
    this.#receivedAt = this.#deps.clock.wall()
    this.#reading = undefined
    this.visitor = visitorOf(token)
    this.#isRequested = false
    this.#wasNull = false
    this.#hasWarned = false
    this.#problem = undefined
    this.#refreshBeforeExpiry()
    if (wasRefused || token !== previous) this.#closeLinks()
    this.#releaseDials()
    if (isNewCaller) this.onNewCaller()
    if (this.#awaitingToken.size === 0) return
    for (const waiter of this.#awaitingToken) this.#awaitingLogin.add(waiter)
    this.#awaitingToken.clear()
    this.#isLoginDue ||= this.#links.size === 0
    if (this.#isLoginDue) this.onLoginNeeded()
    else this.#onLogin()
  }
}

function settle(waiters: ReadonlySet<Waiter>, failed?: Failure): void {
  for (const waiter of [...waiters]) waiter(failed)
}

/** Tokens with the same result certainly belong to the same user or visitor. */
const callerOf = (token: string): string => visitorOf(token) ?? token

function visitorOf(token: string): string | undefined {
  const claims = unverifiedClaims(token)
  return claims && `${claims.iss} ${claims.sub}`
}
