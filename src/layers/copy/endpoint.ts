import { isSealedEpoch } from '../../base/protocol/backup/seal.ts'
import { NO_BYTES } from '../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import {
  type Code,
  errorOf,
  type Failure,
  failure,
  KeyMeshError
} from '../../base/protocol/errors.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import { TIMEOUT_MS_MAX } from '../../base/protocol/limits.ts'
import type { ReadRecord } from '../../base/protocol/reads/read.ts'
import { prefixedSpan, type ScanEntry, spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import { groupsOf } from '../../client/calls/arguments.ts'
import type { ClientInternals } from '../../client/calls/internals.ts'
import { toPromise } from '../../client/calls/promises.ts'
import { clusterMapOf } from '../../client/keys/scan.ts'
import type { CallContext } from '../../client/operations/call-context.ts'
import { ScanStream, type StreamQuery } from '../../client/operations/scans/scan.ts'
import {
  type ReadManyOutcome,
  readMany
} from '../../client/operations/transactions/consistent-get.ts'
import { type Batches, itemsOf, mapBatches } from '../moments/merge.ts'
import { sealOf } from '../moments/read-seal.ts'
import { isCopied } from '../moments/record-kinds.ts'
import { batchesOf, WHOLE_SCAN } from '../moments/scan-batches.ts'

/** Timeouts allow for a link of 64 kbit/s. With shorter ones, a step would be repeated for ever. */
const BYTES_PER_MS_MIN = 8
const SCAN_ROUND_BYTES = 1024 * 1024
const IS_STANDBY = failure(
  'unavailable',
  'the cluster is a standby; the copy continues once it is promoted'
)

export type Role = 'source' | 'target'

export function errorIn(role: Role, failed: Failure | KeyMeshError): KeyMeshError {
  const { code, outcome, message } = failed
  return errorOf({ code: code as Code, outcome, message: `in the ${role}: ${message}` })
}

/** A prefix in the source or the target. Its errors say in which of the two they occurred. */
export class Endpoint {
  readonly context: CallContext
  readonly timeoutMs: number
  readonly prefix: Uint8Array
  readonly signal: AbortSignal
  readonly #role: Role

  constructor(
    role: Role,
    client: Pick<ClientInternals<unknown>, 'context' | 'timeoutMs'>,
    prefix: Uint8Array,
    signal: AbortSignal
  ) {
    this.#role = role
    this.context = client.context
    this.timeoutMs = client.timeoutMs
    this.prefix = prefix
    this.signal = signal
  }

  get map(): ClusterMap {
    return clusterMapOf(this.context)
  }

  /** Those that can have keys with the prefix. */
  get groups(): readonly GroupId[] {
    const { prefix } = this
    return groupsOf({ span: spanOfPrefix(prefix), prefix }, this.map.settings.partitions)
  }

  timeoutFor(bytes: number): { readonly timeoutMs: number } {
    const timeoutMs = this.timeoutMs + Math.floor(bytes / BYTES_PER_MS_MIN)
    return { timeoutMs: Math.min(timeoutMs, TIMEOUT_MS_MAX) }
  }

  errorOf(failed: Failure | KeyMeshError): KeyMeshError {
    return errorIn(this.#role, failed)
  }

  readonly rethrow = (error: unknown): never => {
    this.signal.throwIfAborted()
    throw error instanceof KeyMeshError ? this.errorOf(error) : error
  }

  /**
   * A standby may show parts of transactions, so the copy waits for its promotion. Returns the
   * stamp of that, or 0 if the cluster has never been sealed.
   */
  async requireOpen(): Promise<Stamp> {
    const { epoch, beganAt } = await sealOf(this, this.groups[0]).catch(this.rethrow)
    if (isSealedEpoch(epoch)) throw this.errorOf(IS_STANDBY)
    return beganAt
  }

  /** Takes whole keys. `bytes` estimates the size of their records. */
  async read(keys: readonly Uint8Array[], bytes = 0): Promise<readonly (ReadRecord | undefined)[]> {
    const { records } = await toPromise<ReadManyOutcome>(this.signal, (done) =>
      readMany(this.context, { keys, consistency: 'strong' }, this.timeoutFor(bytes), done)
    ).catch(this.rethrow)
    return records
  }

  /** `start` and the keys of the entries omit the prefix. A source yields only what is copied. */
  entriesFrom(start: Uint8Array, { isRaw = false } = {}): Batches<ScanEntry> {
    return mapBatches(this.#scan(this.prefix, start, { marksLeases: true, isRaw }), (entries) =>
      entries
        .filter((entry) => this.#role === 'target' || isCopied(entry))
        .map((entry) => ({ ...entry, key: entry.key.subarray(this.prefix.length) }))
    )
  }

  async firstKey(prefix = this.prefix, start = NO_BYTES): Promise<Uint8Array | undefined> {
    const first = this.#scan(prefix, start, { limit: 1, keysOnly: true })
    for await (const { key } of itemsOf(first)) return key
    return undefined
  }

  async hasUnleasedKey(): Promise<boolean> {
    for await (const entries of this.entriesFrom(NO_BYTES)) if (entries.length > 0) return true
    return false
  }

  async *#scan(
    prefix: Uint8Array,
    start: Uint8Array,
    options: Partial<StreamQuery>
  ): Batches<ScanEntry> {
    const span = prefixedSpan(prefix, { start, end: undefined })
    const groups = groupsOf({ span, prefix }, this.map.settings.partitions)
    const query = { ...WHOLE_SCAN, span, groups, ...options }
    const timeout = this.timeoutFor(query.keysOnly ? 0 : SCAN_ROUND_BYTES)
    try {
      yield* batchesOf(new ScanStream(this.context, query, timeout), this.signal)
    } catch (error) {
      this.rethrow(error)
    }
  }
}
