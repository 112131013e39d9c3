import type { Cancel } from '../../base/platform/clock.ts'
import { errorMessage, isError } from '../../base/platform/errors.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import type { LiveState, Subscribable } from '../api/live-api.ts'
import { LOGGED_OUT } from '../auth/token-refresh.ts'
import type { ClientLinks } from '../calls/internals.ts'
import { hasCode, isTemporary } from '../calls/promises.ts'
import { outsideTransactions } from '../operations/callback-context.ts'
import { POLL_TIMES } from '../operations/watches/watch-polls.ts'
import { type BackOffPolicy, backOff } from '../routing/calls/retry.ts'
import { type ConnectionMonitor, type MonitoredClient, monitorOf } from './connection-monitor.ts'
import { Listeners } from './listeners.ts'

/** A subscription outlasts its last subscriber, so a component that mounts again loads nothing. */
const LINGER_MS = 1_000
/** Allows for the longest idle poll, and for a new link after it. */
const STALE_MS = 2 * POLL_TIMES.holdMs + POLL_TIMES.graceMs
const RETRIES: BackOffPolicy = { firstMs: 500, maxMs: 8_000, jitter: 'equal' }
const BEHIND = failure(
  'unavailable',
  'a partition has not confirmed lately that the data is current'
)

export const LOADING: LiveState<never> = { status: 'loading' }

/** A mirror or a live query. */
interface Origin {
  readonly staleness: number
}

/** If `read` throws, the subscription shows the error until the next call. */
type Show<T> = (origin: Origin, read: () => T) => void

export interface LiveSource<T> {
  readonly client: MonitoredClient
  /** The sources of a client share a subscription if they have the same `decoder` and `id`. */
  readonly decoder: object
  readonly id: string
  /** Calls `show` for each result, until it fails, `signal` is aborted or the client is closed. */
  follow(signal: AbortSignal, show: Show<T>): Promise<void>
}

const running = new WeakMap<ClientLinks, WeakMap<object, Map<string, unknown>>>()

/** Starts nothing before the first subscriber, so a server or a discarded render may call it. */
export function share<T>(source: LiveSource<T>): Subscribable<LiveState<T>> {
  const { client, decoder, id } = source
  const byDecoder = running.get(client.links) ?? new WeakMap()
  const byId: Map<string, SharedSubscription<T>> = byDecoder.get(decoder) ?? new Map()
  running.set(client.links, byDecoder.set(decoder, byId))
  return {
    get current() {
      return byId.get(id)?.state ?? LOADING
    },
    subscribe(listener) {
      const subscription = byId.get(id) ?? new SharedSubscription(source, () => byId.delete(id))
      byId.set(id, subscription)
      return subscription.add(listener)
    }
  }
}

/** Follows a source for all its subscribers, and starts it again after a failure. */
class SharedSubscription<T> {
  state: LiveState<T> = LOADING
  readonly #source: LiveSource<T>
  readonly #monitor: ConnectionMonitor
  readonly #listeners: Listeners<LiveState<T>>
  readonly #onUnused: () => void
  readonly #stopChecks: Cancel
  #attempt: AbortController | undefined
  /** The monitor's generation when the last attempt began, or -1 if that was discarded. */
  #generation = -1
  /** The client's `callerChanges` when the last attempt began. */
  #callerChanges: number | undefined
  #failures = 0
  #retryAt = Number.POSITIVE_INFINITY
  #result: { readonly data: T; readonly origin: Origin } | undefined
  /** It stays during the next attempt, so that a page does not flicker. */
  #error: Error | undefined
  #usedAt: number
  #disconnectedAt = Number.NEGATIVE_INFINITY
  #behind: Error | undefined

  constructor(source: LiveSource<T>, onUnused: () => void) {
    this.#source = source
    this.#onUnused = onUnused
    this.#monitor = monitorOf(source.client)
    this.#listeners = new Listeners(source.client.context.timers, () => this.state)
    this.#usedAt = this.#now
    this.#stopChecks = this.#monitor.addCheck(() => this.#check())
    this.#start()
    this.#publish()
  }

  add(listener: (state: LiveState<T>) => void): Cancel {
    const remove = this.#listeners.add(listener)
    return () => {
      remove()
      this.#usedAt = this.#now
    }
  }

  get #now(): number {
    return this.#source.client.context.clock.monotonic()
  }

  #check(): void {
    if (this.#listeners.size === 0 && this.#now >= this.#usedAt + LINGER_MS) {
      this.#stopChecks()
      this.#attempt?.abort()
      this.#onUnused()
      return
    }
    const { tokens } = this.#source.client.links
    if (tokens?.hasSessionEnded) {
      if (this.#generation >= 0) this.#discard(errorOf(LOGGED_OUT))
    } else if (tokens?.callerChanges !== this.#callerChanges) this.#discard(undefined)
    if (this.#attempt === undefined && this.#monitor.current.status === 'connected') {
      if (this.#generation !== this.#monitor.generation || this.#now >= this.#retryAt) this.#start()
    }
    this.#publish()
  }

  /** The next person at this page must not see the data, even while no node can refuse it. */
  #discard(reason: Error | undefined): void {
    this.#attempt?.abort(reason)
    this.#attempt = undefined
    this.#generation = -1
    this.#result = undefined
    this.#error = reason
  }

  #start(): void {
    this.#attempt = new AbortController()
    this.#generation = this.#monitor.generation
    this.#callerChanges = this.#source.client.links.tokens?.callerChanges
    const { signal } = this.#attempt
    const show: Show<T> = (origin, read) => {
      if (!signal.aborted) this.#show(origin, read)
    }
    outsideTransactions(() => {
      this.#source.follow(signal, show).catch((error) => {
        if (!signal.aborted) this.#onFailure(error)
      })
    })
  }

  #show(origin: Origin, read: () => T): void {
    this.#failures = 0
    try {
      this.#result = { origin, data: read() }
      this.#error = undefined
    } catch (error) {
      this.#setError(error)
    }
    // All results of one change must be `current` before the first listener compares them.
    this.#update()
    void Promise.resolve().then(() => this.#listeners.notify())
  }

  #onFailure(error: unknown): void {
    const delayMs = backOff(this.#failures++, this.#source.client.context.random, RETRIES)
    this.#attempt = undefined
    // A table that was dropped may be restored.
    const mayPass = isTemporary(error) || hasCode(error, 'not_found')
    this.#retryAt = mayPass ? this.#now + delayMs : Number.POSITIVE_INFINITY
    this.#setError(error)
    this.#publish()
  }

  #setError(error: unknown): void {
    this.#error = isError(error) ? error : new Error(errorMessage(error), { cause: error })
    if (!isTemporary(error)) this.#result = undefined
  }

  #publish(): void {
    this.#update()
    this.#listeners.notify()
  }

  #update(): void {
    const next = this.#nextState()
    const { status, data, error } = this.state
    if (next.status === status && Object.is(next.data, data) && next.error === error) return
    this.state = next
  }

  #nextState(): LiveState<T> {
    const connection = this.#monitor.current
    if (connection.status === 'closed') return { status: 'failed', error: connection.error }
    if (connection.status !== 'connected') this.#disconnectedAt = this.#now
    if (this.#error && !isTemporary(this.#error)) return { status: 'failed', error: this.#error }
    const error = (connection.status === 'connecting' ? undefined : connection.error) ?? this.#error
    if (this.#result === undefined) return { status: 'loading', error }
    const { data, origin } = this.#result
    if (error !== undefined) return { status: 'stale', data, error }
    // A new link alone does not make the data current: all partitions must have replied since.
    if (origin.staleness <= Math.min(STALE_MS, this.#now - this.#disconnectedAt))
      return { status: 'live', data }
    this.#behind ??= errorOf(BEHIND)
    return { status: 'stale', data, error: this.#behind }
  }
}
