import type { Cancel } from '../../base/platform/clock.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import type { ClientInternals } from '../calls/internals.ts'
import { hasCode, onAbort, runOperation, toPromise } from '../calls/promises.ts'
import type { BaseContext } from '../operations/base-context.ts'
import { ClusterCut, type CutOutcome, type Moment } from '../operations/moments/cut.ts'
import { fetchRange, findMoment } from '../operations/moments/history-range.ts'
import type { At } from '../operations/moments/moment-cursor.ts'
import { clusterMapOf, partitionCount } from './scan.ts'

interface LeaseOptions {
  readonly prefix: Uint8Array
  readonly at: At | undefined
  readonly timeoutMs: number
  readonly signal: AbortSignal | undefined
  readonly onProgress: ((fraction: number) => void) | undefined
}

type Client = Omit<ClientInternals<unknown>, 'namespace'>

const CLOSED = failure('closed', 'the snapshot is closed; await its reads before it ends')

/** Opens the moment of a snapshot, and keeps it until the snapshot or its client is closed. */
export class SnapshotLease {
  /** For reads. Those that the end of the snapshot interrupts fail with `closed`. */
  readonly context: BaseContext
  readonly #client: Client
  readonly #options: LeaseOptions
  readonly #opening = new AbortController()
  #cut: ClusterCut | undefined
  #released: Promise<void> | undefined

  constructor(client: Client, options: LeaseOptions) {
    const { context } = client
    const { clock, timers, random } = context
    const call: BaseContext['call'] = (operation, callOptions, done): Cancel =>
      context.call(operation, callOptions, (outcome) =>
        done(this.#released && !outcome.ok ? { ok: false, failure: CLOSED } : outcome)
      )
    this.context = { call, clock, timers, random }
    this.#client = client
    this.#options = options
  }

  async open(): Promise<Moment> {
    const { signal } = this.#options
    signal?.throwIfAborted()
    const stopListening = onAbort(signal, (reason) => this.#opening.abort(reason))
    this.#client.watches.add(this)
    try {
      return await this.#openMoment()
    } catch (error) {
      void this.return()
      this.#client.checkOpen()
      throw error
    } finally {
      stopListening()
    }
  }

  checkOpen(): void {
    this.#client.checkOpen()
    if (this.#released !== undefined) throw errorOf(CLOSED)
  }

  /** Never rejects: a partition that cannot be reached drops the snapshot when its lease ends. */
  return(): Promise<void> {
    this.#client.watches.delete(this)
    this.#opening.abort()
    this.#released ??= this.#client.pending.track(() => this.#release())
    return this.#released
  }

  async #openMoment(): Promise<Moment> {
    const { context } = this.#client
    const { at, timeoutMs } = this.#options
    const { signal } = this.#opening
    const query = { map: clusterMapOf(context), at, timeoutMs }
    if (at !== undefined) {
      const { stamp } = await runOperation(findMoment(context, query), signal)
      return await this.#take(stamp)
    }
    const { range } = await runOperation(fetchRange(context, query), signal)
    try {
      if (range.isEnabled && range.oldest <= range.now) return await this.#take(range.now)
    } catch (error) {
      // A low disk drops the history as it is written, but the present can be read without it.
      if (!hasCode(error, 'compacted')) throw error
      await this.#release()
    }
    return await this.#take(undefined)
  }

  async #take(stamp: Stamp | undefined): Promise<Moment> {
    const { context } = this.#client
    const { prefix, timeoutMs, onProgress } = this.#options
    const onRewind = (fraction: number): void => {
      try {
        onProgress?.(fraction)
      } catch (error) {
        this.#opening.abort(error)
      }
    }
    const options = { partitions: partitionCount(context), prefix, timeoutMs, stamp, onRewind }
    const cut = new ClusterCut(context, { ...options, isSnapshot: true })
    this.#cut = cut
    return (await toPromise<CutOutcome>(this.#opening.signal, (done) => cut.take(done))).moment
  }

  async #release(): Promise<void> {
    const cut = this.#cut
    if (cut !== undefined) await new Promise<void>((resolve) => cut.release(resolve))
  }
}
