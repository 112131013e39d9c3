import type { Cancel, Clock, Timers } from '../../base/platform/clock.ts'
import { errorMessage } from '../../base/platform/errors.ts'
import type { Random } from '../../base/platform/random.ts'
import type {
  DialFailure,
  Link,
  PeerId,
  TransportHandlers
} from '../../base/transport/transport.ts'
import { type BackOffPolicy, backOff } from '../routing/retry.ts'
import type { RouterTransport, TokenEvents } from '../routing/types.ts'
import { isWellFormedToken, type TokenSource } from './token.ts'
import { unverifiedClaims, VISITOR_TTL_MS_MAX } from './visitor-token.ts'

/** The part of a token's lifetime after which it is replaced. */
const REFRESH_SHARE = 2 / 3
const RETRIES: BackOffPolicy = { firstMs: 200, maxMs: 5_000, jitter: 'equal' }
/** For this long, the refusal of a new token is final. Later it may just have expired unused. */
const NEW_TOKEN_MS = 15_000
const REFRESHED = 'the token was refreshed'

interface TokenRefreshDeps {
  readonly readToken: (signal: AbortSignal) => Promise<string>
  readonly clock: Clock
  readonly timers: Timers
  readonly random: Random
}

/**
 * Keeps a client logged in by calling its token function: before a visitor's token expires, and
 * when a node refuses any token. A link has one token for life, so a new token closes all links.
 * Watches, locks and calls in flight survive that like any lost link.
 */
export class TokenRefresh implements TokenEvents {
  onNewCaller = (): void => {}
  readonly #deps: TokenRefreshDeps
  readonly #stopped = new AbortController()
  /** The function that closes each link. */
  readonly #links = new Map<PeerId, () => void>()
  /** The token of each login in progress, by address. */
  readonly #sent = new Map<string, string>()
  #token: string
  /** `untried`: the token is the first or replaces a refused one, and no node has accepted it. */
  #state: 'untried' | 'accepted' | 'refused' = 'untried'
  /** On the wall clock, because the monotonic one may stop while the device sleeps. */
  #receivedAt: number
  /** The consecutive calls of the token function that have led to no login. */
  #attempts = 0
  /** Whether the token function is running, or a call of it is waiting for its back-off. */
  #isRefreshing = false
  #problem: string | undefined
  #stopTimer: Cancel = () => {}

  constructor(token: string, deps: TokenRefreshDeps) {
    this.#deps = deps
    this.#token = token
    this.#receivedAt = deps.clock.wall()
  }

  readonly source: TokenSource = (address) => {
    this.#sent.set(address, this.#token)
    return this.#token
  }

  /** `inner` must take its tokens from `source`. */
  wrap(inner: RouterTransport): RouterTransport {
    let router: TransportHandlers | undefined
    return {
      start: (handlers) => {
        router = handlers
        inner.start(this.#handlersFor(inner, handlers))
        this.#refreshBeforeExpiry()
      },
      dial: (address) => {
        if (this.#state !== 'refused') inner.dial(address)
        else this.#deps.timers.soon(() => router?.dialFailed(address, 'stale-token', this.#problem))
      },
      send: inner.send.bind(inner),
      close: inner.close.bind(inner),
      stop: (done) => {
        router = undefined
        this.#stopped.abort()
        this.#stopTimer()
        inner.stop(done)
      }
    }
  }

  onRefused(): void {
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
    }
    return {
      ...router,
      up,
      down: (peer, reason) => {
        if (this.#links.delete(peer)) router.down(peer, reason)
      },
      dialFailed: (address, failure, reason) =>
        router.dialFailed(address, this.#onDialFailed(address, failure), reason)
    }
  }

  /** Returns whether the login has used the current token. */
  #endLogin(address: string): boolean {
    const isCurrent = this.#sent.get(address) === this.#token
    this.#sent.delete(address)
    return isCurrent
  }

  /** Hides a refusal from the router, which would end all calls, unless a new token is no help. */
  #onDialFailed(address: string, failure: DialFailure): DialFailure {
    const isCurrent = this.#endLogin(address)
    if (failure !== 'wrong-token' && failure !== 'wrong-identity') return failure
    // If other nodes accept the token, this one may not know its user yet.
    if (!isCurrent || this.#links.size > 0) return 'stale-token'
    const isNew = this.#deps.clock.wall() < this.#receivedAt + NEW_TOKEN_MS
    const isFinal = this.#state === 'untried' && isNew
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
    const { signal } = this.#stopped
    if (this.#isRefreshing || signal.aborted) return
    const delayMs = this.#attempts === 0 ? 0 : backOff(this.#attempts - 1, random, RETRIES)
    const onError = (error: unknown): void => {
      this.#isRefreshing = false
      this.#problem = `the token function failed: ${errorMessage(error)}`
      this.#refresh()
    }
    this.#isRefreshing = true
    this.#attempts++
    this.#stopTimer()
    this.#stopTimer = timers.after(delayMs, () => {
      void readToken(signal).then((token) => {
        // An error page must not replace a working token. Only an HTTP token can be any text.
        if (isWellFormedToken(token) || !isWellFormedToken(this.#token)) this.#adopt(token)
        else onError(new Error('its result is not the token of a user or visitor'))
      }, onError)
    })
  }

  #adopt(token: string): void {
    if (this.#stopped.signal.aborted) return
    const previous = this.#token
    const wasRefused = this.#state === 'refused'
    if (wasRefused) this.#state = 'untried'
    this.#token = token
    this.#receivedAt = this.#deps.clock.wall()
    this.#isRefreshing = false
    this.#problem = undefined
    this.#refreshBeforeExpiry()
    if (wasRefused || token !== previous) for (const close of this.#links.values()) close()
    if (callerOf(token) !== callerOf(previous)) this.onNewCaller()
  }
}

/** Tokens with the same result certainly belong to the same user or visitor. */
function callerOf(token: string): string {
  const claims = unverifiedClaims(token)
  return claims === undefined ? token : `${claims.iss} ${claims.sub}`
}
