import type { Cancel, Clock, Timers } from '../platform/clock.ts'
import type { Logger } from '../platform/logger.ts'
import type { StateStore } from '../platform/state-store.ts'
import type { Transport } from '../transport/transport.ts'
import { HEALTH_CHECK_MS, HealthLog } from './health-log.ts'
import type { NodeServer } from './node.ts'

/** What requests over HTTP may take to finish when the node stops, in ms. */
const HTTP_GRACE_MS = 3_000
const READY_POLL_MS = 20

/** What is open as long as a node runs. */
export interface NodeResources {
  readonly store: StateStore
  readonly transport: Transport
  readonly http: { stop(graceMs: number): Promise<void> } | undefined
}

export interface LifecycleOptions {
  readonly resources: NodeResources
  readonly clock: Clock
  readonly timers: Timers
  readonly logger: Logger
  readonly onFatal: (fault: Error, exitCode: 1 | 2) => void
}

/** From ready to stopped, or to the fault that ended it. */
export class Lifecycle {
  readonly ready: Promise<void>
  readonly #options: LifecycleOptions
  readonly #settleReady: { resolve(): void; reject(reason: Error): void }
  /** Resolves once everybody was told of the fault. */
  readonly #faultReported = Promise.withResolvers<void>()
  #server: NodeServer | undefined
  #healthLog: HealthLog | undefined
  #cancelHealthCheck: Cancel = () => {}
  #hasFailed = false
  #released: Promise<void> | undefined
  #stopped: Promise<void> | undefined

  constructor(options: LifecycleOptions) {
    this.#options = options
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    this.ready = promise
    this.#settleReady = { resolve, reject }
    // Who does not wait for it hears of the fault by `onFatal`.
    this.ready.catch(() => undefined)
    this.#pollReady()
  }

  /** `machine` was started. */
  attach(server: NodeServer): void {
    this.#server = server
    const { logger, clock, timers } = this.#options
    const healthLog = new HealthLog(server, logger, clock)
    this.#healthLog = healthLog
    const checkHealth = (): void => {
      healthLog.tick()
      this.#cancelHealthCheck = timers.after(HEALTH_CHECK_MS, checkHealth)
    }
    checkHealth()
  }

  /** Of one that fails, also in the middle of this: when all is let go, and that was told. */
  stop(): Promise<void> {
    this.#stopped ??= this.#stop()
    return this.#stopped
  }

  fail(fault: Error, exitCode: 1 | 2): void {
    const { logger, onFatal } = this.#options
    logger.log('fatal', 'node ended', { reason: fault.message })
    this.#hasFailed = true
    this.#settleReady.reject(fault)
    const report = (): void => {
      onFatal(fault, exitCode)
      this.#faultReported.resolve()
    }
    this.abort().then(report, (error: unknown) => {
      logger.log('error', 'not everything closed', { reason: String(error) })
      report()
    })
  }

  /** The cluster does without this node: what is inside is finished, and then it says why. */
  stopAfterRemoval(reason: Error): void {
    const { logger, onFatal } = this.#options
    this.#settleReady.reject(reason)
    void this.stop().then(() => {
      if (this.#hasFailed) return
      logger.log('fatal', 'node ended', { reason: reason.message })
      onFatal(reason, 2)
    })
  }

  /** Lets go of all that is open, without a word to the others: as a crash would. */
  abort(): Promise<void> {
    this.#released ??= this.#release()
    return this.#released
  }

  async #release(): Promise<void> {
    this.#cancelHealthCheck()
    const { http, transport, store } = this.#options.resources
    await http?.stop(0)
    await stopTransport(transport)
    await closeStore(store)
  }

  async #stop(): Promise<void> {
    this.#settleReady.reject(new Error('the node was stopped'))
    if (!this.#hasFailed) await this.#options.resources.http?.stop(HTTP_GRACE_MS)
    if (!this.#hasFailed) await Promise.race([this.#stopServer(), this.#faultReported.promise])
    if (this.#hasFailed) await this.#faultReported.promise
    this.#cancelHealthCheck()
  }

  #stopServer(): Promise<void> {
    return new Promise((resolve) => this.#server?.stop(resolve))
  }

  #pollReady(): void {
    if (this.#hasFailed || this.#stopped !== undefined || this.#released !== undefined) return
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
