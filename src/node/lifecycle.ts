import type { Cancel, TimeDeps } from '../base/platform/clock.ts'
import type { Logger } from '../base/platform/logger.ts'
import type { StateStore } from '../base/platform/state-store.ts'
import type { Transport } from '../base/transport/transport.ts'
import type { NodeServer } from '../core/server/node.ts'
import { StoreDamaged } from '../core/storage/errors.ts'
import { HEALTH_CHECK_MS, HealthLog } from './health-log.ts'
import { diagnose } from './open-storage.ts'

/** How long a stopping node waits for the requests in progress at its listeners. */
const GRACE_MS = 3_000
/** The same for a node that has failed, and has only errors left to send. */
const ERROR_GRACE_MS = 100
const STORE_DAMAGED =
  "this node's store is damaged, and the node has closed it. Try again, or see the node's log"
const READY_POLL_MS = 20

export interface NodeResources {
  readonly store: StateStore
  readonly transport: Transport
  readonly listeners: ReadonlyMap<string, { stop(graceMs: number): Promise<void> }>
}

interface LifecycleOptions extends TimeDeps {
  readonly resources: NodeResources
  readonly logger: Logger
  readonly onFatal: (fault: Error, exitCode: 1 | 2) => void
  readonly data: string
}

/** Reports when a node is ready, and releases its resources when it stops or fails. */
export class Lifecycle {
  readonly #settleReady = Promise.withResolvers<void>()
  readonly ready = this.#settleReady.promise
  readonly #options: LifecycleOptions
  readonly #faultReported = Promise.withResolvers<void>()
  #server: NodeServer | undefined
  #healthLog: HealthLog | undefined
  readonly #stopping = new AbortController()
  readonly #ended = new AbortController()
  #hasFailed = false
  #released: Promise<void> | undefined
  #stopped: Promise<void> | undefined

  constructor(options: LifecycleOptions) {
    this.#options = options
    // Avoid an unhandled rejection: `onFatal` reports the fault as well.
    this.ready.catch(() => undefined)
    this.#pollReady()
  }

  attach(server: NodeServer): void {
    this.#server = server
    const { logger, clock, timers } = this.#options
    const healthLog = new HealthLog(server, logger, clock)
    this.#healthLog = healthLog
    let cancel: Cancel
    this.onEnded(() => cancel())
    const checkHealth = (): void => {
      healthLog.tick()
      cancel = timers.after(HEALTH_CHECK_MS, checkHealth)
    }
    checkHealth()
  }

  /** Is aborted as soon as the node begins to stop, or fails. */
  get stopping(): AbortSignal {
    return this.#stopping.signal
  }

  /** Calls `close` when the node has stopped or failed. */
  onEnded(close: Cancel): void {
    this.#ended.signal.addEventListener('abort', close)
  }

  /** If the node fails before or during the stop, this resolves after `onFatal` was called. */
  stop(): Promise<void> {
    this.#stopped ??= this.#stop()
    return this.#stopped
  }

  fail(cause: Error, exitCode: 1 | 2): void {
    const { logger, onFatal, data } = this.#options
    const announce = (fault: Error): Error => {
      logger.log('fatal', 'node terminated', { reason: fault.message })
      this.#settleReady.reject(fault)
      return fault
    }
    this.#hasFailed = true
    // The remedy for a damaged store is known only once that is closed.
    const announced = cause instanceof StoreDamaged ? undefined : announce(cause)
    const report = (): void => {
      const fault = announced ?? announce(diagnose(data, cause))
      onFatal(fault, exitCode)
      this.#faultReported.resolve()
    }
    // A request that has met the damage gets an error that says so.
    if (cause instanceof StoreDamaged) this.#released ??= this.#failCallsAndRelease()
    this.abort().then(report, (error: unknown) => {
      logger.log('error', 'could not release all resources', { reason: String(error) })
      report()
    })
  }

  /** Stops gracefully, then reports `reason` through `onFatal`. */
  stopAfterRemoval(reason: Error): void {
    const { logger, onFatal } = this.#options
    this.#settleReady.reject(reason)
    void this.stop().then(() => {
      if (this.#hasFailed) return
      logger.log('fatal', 'node terminated', { reason: reason.message })
      onFatal(reason, 2)
    })
  }

  /** Releases all resources without transferring leadership; to peers this looks like a crash. */
  abort(): Promise<void> {
    this.#released ??= this.#release()
    return this.#released
  }

  async #failCallsAndRelease(): Promise<void> {
    // The fault may have been met in the middle of a call.
    await Promise.resolve()
    this.#server?.localClient.failCalls(STORE_DAMAGED)
    await this.#release(ERROR_GRACE_MS)
  }

  async #release(graceMs = 0): Promise<void> {
    this.#ended.abort()
    const { transport, store } = this.#options.resources
    await this.#stopListeners(graceMs)
    await stopTransport(transport)
    await closeStore(store)
  }

  async #stop(): Promise<void> {
    this.#settleReady.reject(new Error('the node was stopped'))
    if (!this.#hasFailed) await this.#stopListeners(GRACE_MS)
    if (!this.#hasFailed) await Promise.race([this.#stopServer(), this.#faultReported.promise])
    if (this.#hasFailed) await this.#faultReported.promise
    this.#ended.abort()
  }

  async #stopListeners(graceMs: number): Promise<void> {
    const { listeners } = this.#options.resources
    this.#stopping.abort()
    await Promise.all(Array.from(listeners.values(), (listener) => listener.stop(graceMs)))
  }

  #stopServer(): Promise<void> {
    return new Promise((resolve) => this.#server?.stop(resolve))
  }

  #pollReady(): void {
    if (this.stopping.aborted) return
    if (this.#server?.notReadyReasons.length === 0) {
      this.#healthLog?.checkGroups()
      this.#settleReady.resolve()
    } else this.#options.timers.after(READY_POLL_MS, () => this.#pollReady())
  }
}

export const stopTransport = (transport: Transport): Promise<void> =>
  new Promise((resolve) => transport.stop(resolve))
export const closeStore = (store: StateStore): Promise<void> =>
  new Promise((resolve) => store.close(resolve))
