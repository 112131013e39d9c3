import { concatBytes, NO_BYTES, utf8 } from '../../base/protocol/bytes.ts'
import { canonicalInteger } from '../../base/protocol/keys/attributes.ts'
import { JOB_KEYS, JOB_POLL_MS } from '../../base/protocol/queue/jobs.ts'
import type { Check, KeyMesh, Op } from '../../client/api/api.ts'
import type { Codec, Entry } from '../../client/api/key-api.ts'
import { checkNames } from '../../client/calls/arguments.ts'
import { type ClientInternals, internalsOf } from '../../client/calls/internals.ts'
import type { Namespace } from '../../client/calls/namespace.ts'
import { runCall, toPromise } from '../../client/calls/promises.ts'
import { bytes } from '../../client/codecs/codecs.ts'
import { runTransaction } from '../../client/operations/transactions/transaction.ts'
import type { TransactionOutcome } from '../../client/operations/transactions/transaction-steps.ts'
import { parseChecks, parseSteps } from '../../client/transactions/transaction-arguments.ts'
import type { QueueOptions, Telemetry } from './api.ts'
import { checkOnePartition, prefixOfQueue } from './names.ts'
import { checkTelemetry } from './trace-context.ts'

const POLL_OPTIONS = { timeoutMs: JOB_POLL_MS + 1_000 } as const

export const jobKey = (kind: keyof typeof JOB_KEYS, id: Uint8Array): Uint8Array =>
  concatBytes([utf8(JOB_KEYS[kind]), id])

type Stored = Entry<Uint8Array> | undefined

export const countIn = (entry: Stored): number => canonicalInteger(entry?.value ?? NO_BYTES) ?? 0

/** An attempt writes `tries` when it begins, and `error` when it ends. */
export const hasOpenAttempt = (tries: Stored, error: Stored): boolean =>
  countIn(tries) > 0 && (tries?.revision ?? 0) > (error?.revision ?? 0)

/** A client's access to the keys of one queue. */
export class Store<T, V> {
  readonly name: string
  readonly kv: KeyMesh<V>
  readonly client: ClientInternals<V>
  /** `raw` and `namespace` have the queue's prefix, and leave values encoded. */
  readonly raw: KeyMesh<Uint8Array>
  readonly namespace: Namespace<Uint8Array>
  readonly values: Namespace<T>
  readonly telemetry: Telemetry | undefined
  readonly #prefix: Uint8Array

  constructor(kv: KeyMesh<V>, name: string, options: QueueOptions<T>) {
    const prefix = prefixOfQueue(name)
    checkNames(options, ['codec', 'telemetry'])
    const { telemetry, ...valueOptions } = options
    this.telemetry = checkTelemetry(telemetry)
    this.name = name
    this.kv = kv
    this.client = internalsOf(kv, 'queue()')
    this.raw = kv.namespace(prefix, { codec: bytes })
    this.namespace = this.client.namespace.child(prefix, { codec: bytes })
    this.values = this.client.namespace.child(prefix, valueOptions)
    this.#prefix = this.namespace.fullKey('')
    checkOnePartition(this.#prefix)
  }

  get codec(): Codec<T> {
    return this.values.codec
  }

  /** Like a strong `raw.getEntry`, but also works while the client closes. */
  async read(key: Uint8Array, signal: AbortSignal): Promise<Stored> {
    const { context, timeoutMs } = this.client
    const get = { kind: 'get', key: this.namespace.fullKey(key), consistency: 'strong' } as const
    const { record } = await runCall<'get'>(context, get, { timeoutMs }, signal)
    return this.namespace.decoderFor(key).entry(record)
  }

  /** Like `raw.txn`, but also works while the client closes. Returns whether it has committed. */
  async write(
    checks: readonly Check<Uint8Array>[],
    ops: readonly Op<Uint8Array>[],
    { signal, allowsLowDisk }: { readonly signal: AbortSignal; readonly allowsLowDisk: boolean }
  ): Promise<boolean> {
    const { context, timeoutMs } = this.client
    const steps = parseSteps(this.namespace, ops, { allowGets: false }).map(({ step }) => step)
    const request = { if: parseChecks(this.namespace, checks), steps, otherwise: [], allowsLowDisk }
    const { committed } = await toPromise(signal, (done: (outcome: TransactionOutcome) => void) =>
      runTransaction(context, request, { timeoutMs }, done)
    )
    return committed
  }

  /** A long poll does not look for the leader, because all other calls would wait for its reply. */
  async findLeader(signal: AbortSignal): Promise<void> {
    await this.raw.has('', { consistency: 'strong', signal })
  }

  /** Waits for jobs that the leader offers to no other worker. Returns none after a while. */
  async awaitJobs(countMax: number, signal: AbortSignal): Promise<readonly Uint8Array[]> {
    this.client.checkOpen()
    const operation = { kind: 'await-jobs', prefix: this.#prefix, countMax } as const
    const { context } = this.client
    const { ids } = await runCall<'await-jobs'>(context, operation, POLL_OPTIONS, signal)
    return ids.map((id) => new Uint8Array(id))
  }
}
