import type { Cancel } from '../../base/platform/clock.ts'
import { CODES, errorOf, failure } from '../../base/protocol/errors.ts'
import type { ConnectionState, Subscribable } from '../api/live-api.ts'
import type { ClientLinks, ReaderInternals } from '../calls/internals.ts'
import type { Outage } from '../routing/links/connections.ts'
import { Listeners } from './listeners.ts'

const CHECK_INTERVAL_MS = 250
const CONNECTED: ConnectionState = { status: 'connected' }
const CLOSED = failure('closed', CODES.closed.advice)

export type MonitoredClient = Omit<ReaderInternals<unknown>, 'namespace'>

const monitors = new WeakMap<ClientLinks, ConnectionMonitor>()

export function monitorOf(client: MonitoredClient): ConnectionMonitor {
  const monitor = monitors.get(client.links) ?? new ConnectionMonitor(client)
  monitors.set(client.links, monitor)
  return monitor
}

/**
 * Reports the connection state of a client. Silence causes no event, so one timer checks the
 * connection and all subscriptions, for as long as there are any subscribers.
 */
export class ConnectionMonitor implements Subscribable<ConnectionState> {
  readonly #client: MonitoredClient
  readonly #listeners: Listeners<ConnectionState>
  readonly #checks = new Set<() => void>()
  readonly #registration = { return: () => this.check() }
  #state = CONNECTED
  #recoveries = 0
  #stopTimer: Cancel | undefined

  constructor(client: MonitoredClient) {
    this.#client = client
    this.#listeners = new Listeners(client.context.timers, () => this.current)
  }

  get current(): ConnectionState {
    const { links, isClosed } = this.#client
    const outage = isClosed() ? CLOSED : (links.tokens?.outage ?? links.router?.outage)
    const { status, error } = this.#state
    const isSame = outage ? outage.code === error?.code && statusOf(outage) === status : !error
    if (isSame) return this.#state
    if (outage === undefined) this.#recoveries++
    this.#state = outage ? { status: statusOf(outage), error: errorOf(outage) } : CONNECTED
    return this.#state
  }

  /** Grows whenever a request that was refused may succeed: after a new token or an outage. */
  get generation(): number {
    return this.#recoveries + (this.#client.links.tokens?.logins ?? 0)
  }

  readonly subscribe = (listener: (state: ConnectionState) => void): Cancel => {
    this.#schedule()
    return this.#listeners.add(listener)
  }

  /** Calls `check` regularly, and when the client is closed. */
  addCheck(check: () => void): Cancel {
    this.#checks.add(check)
    this.#schedule()
    return () => void this.#checks.delete(check)
  }

  check(): void {
    const { links, watches, isClosed } = this.#client
    this.#stopTimer?.()
    this.#stopTimer = undefined
    watches.delete(this.#registration)
    for (const check of this.#checks) check()
    this.#listeners.notify()
    if (isClosed() || this.#checks.size + this.#listeners.size === 0) return
    this.#schedule()
    links.router?.keepAlive()
  }

  #schedule(): void {
    const { context, watches, isClosed } = this.#client
    if (isClosed()) return
    watches.add(this.#registration)
    this.#stopTimer ??= context.timers.after(CHECK_INTERVAL_MS, () => this.check())
  }
}

function statusOf({ code, isFirstAttempt }: Outage) {
  if (isFirstAttempt) return 'connecting'
  return code === 'closed' || code === 'unauthenticated' ? code : 'disconnected'
}
