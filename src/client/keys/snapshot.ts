import { startsWith } from '../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { dateOf } from '../../base/protocol/history/dates.ts'
import { timeOfMoment } from '../../base/protocol/history/moment.ts'
import type { Bounds, CallOptions, Codec, Entry, Key, KeyEntry } from '../api/key-api.ts'
import type { Snapshot, SnapshotOptions, SnapshotScanOptions } from '../api/snapshot-api.ts'
import { checkNames, checkOptions, resolveRange } from '../calls/arguments.ts'
import type { ClientInternals } from '../calls/internals.ts'
import type { Namespace } from '../calls/namespace.ts'
import { runOperation, toPromise } from '../calls/promises.ts'
import { traceCalls } from '../calls/tracing.ts'
import type { Moment } from '../operations/moments/cut.ts'
import { checkMoment, formatMomentCursor } from '../operations/moments/moment-cursor.ts'
import { MomentReader } from '../operations/moments/moment-reader.ts'
import { type CountOutcome, countRange } from '../operations/scans/count-range.ts'
import type { StreamEntry } from '../operations/scans/scan.ts'
import {
  awaitMap,
  checkScan,
  clusterMapOf,
  iterateScan,
  SCAN_OPTIONS,
  scanDecoder,
  scanTarget
} from './scan.ts'
import { SnapshotLease } from './snapshot-lease.ts'

/** What all namespaces of a snapshot share. */
interface OpenSnapshot {
  readonly lease: SnapshotLease
  readonly map: ClusterMap
  readonly moment: Moment
  readonly reader: MomentReader
  /** The default timeout of a request. */
  readonly timeoutMs: number
}

const CALL_OPTIONS = ['signal', 'timeout'] as const

/** Implements `kv.snapshot`. */
export async function openSnapshot<V>(
  client: ClientInternals<V>,
  options: SnapshotOptions
): Promise<Snapshot<V>> {
  client.checkOpen()
  checkNames(options, ['prefix', 'at', 'onProgress', ...CALL_OPTIONS])
  const { prefix: _prefix, at: _at, onProgress, ...call } = options
  const { signal, timeout: timeoutMs = client.timeoutMs } = checkOptions(call, CALL_OPTIONS)
  if (onProgress !== undefined && typeof onProgress !== 'function')
    throw invalid('onProgress must be a function')
  // The cursor of a snapshot without history must not silently stand for the present.
  if ('at' in options && options.at === undefined)
    throw invalid('at is undefined; omit it to read the present')
  const at = checkMoment(options.at, 'at')
  const { prefix } = client.namespace.range(options)
  if (!client.context.map) await awaitMap(client.context, { timeoutMs, signal })
  const lease = new SnapshotLease(client, { prefix, at, timeoutMs, signal, onProgress })
  const moment = await lease.open()
  const reader = new MomentReader(lease.context, moment, { timeoutMs, knownUpTo: [] })
  const map = clusterMapOf(client.context)
  return new SnapshotView({ lease, map, moment, reader, timeoutMs }, client.namespace)
}

class SnapshotView<V> implements Snapshot<V> {
  readonly time: Date
  readonly cursor: string | undefined
  readonly #open: OpenSnapshot
  readonly #namespace: Namespace<V>
  readonly #isView: boolean

  constructor(open: OpenSnapshot, namespace: Namespace<V>, isView = false) {
    this.#isView = isView
    const { stamp, cuts } = open.moment
    const time =
      stamp === undefined ? Math.max(...cuts.map((cut) => cut.time)) : timeOfMoment(stamp)
    this.time = new Date(dateOf(open.map, time))
    this.cursor = stamp === undefined ? undefined : formatMomentCursor(open.map, stamp)
    this.#open = open
    this.#namespace = namespace
  }

  async get<T extends V = V>(key: Key, options?: CallOptions): Promise<T | undefined> {
    return (await this.#read<T>([key], options))[0]?.value
  }

  async getEntry<T extends V = V>(key: Key, options?: CallOptions): Promise<Entry<T> | undefined> {
    return (await this.#read<T>([key], options))[0]
  }

  async getMany<T extends V = V>(
    keys: readonly Key[],
    options?: CallOptions
  ): Promise<(T | undefined)[]> {
    if (!Array.isArray(keys)) throw invalid('keys must be an array')
    return (await this.#read<T>(keys, options)).map((entry) => entry?.value)
  }

  scan<T extends V = V>(
    options?: SnapshotScanOptions & { keysOnly?: false }
  ): AsyncIterableIterator<Entry<T>>
  scan(options: SnapshotScanOptions & { keysOnly: true }): AsyncIterableIterator<KeyEntry>
  scan<T extends V = V>(
    options: SnapshotScanOptions = {}
  ): AsyncIterableIterator<Entry<T> | KeyEntry> {
    const { lease, reader } = this.#open
    const { query, ...call } = this.#checkScan(options, SCAN_OPTIONS)
    const decodeEntry = scanDecoder<V, T>(this.#namespace, query.keysOnly)
    const decode = (entry: StreamEntry): Entry<T> | KeyEntry => {
      lease.checkOpen()
      return decodeEntry(entry)
    }
    return iterateScan(reader.scanContext(), query, { ...call, decode })
  }

  async count(options: Bounds & CallOptions = {}): Promise<number> {
    const { query, signal, timeoutMs } = this.#checkScan(options, ['prefix', 'start', 'end'])
    const { count } = await toPromise<CountOutcome>(signal, (done) =>
      countRange(this.#open.reader.scanContext(), query, { timeoutMs }, done)
    )
    return count
  }

  namespace<W = V>(prefix: Key, options?: { codec?: Codec<W> }): Snapshot<W> {
    return new SnapshotView(this.#open, this.#namespace.child(prefix, options), true)
  }

  close(): Promise<void> {
    return this.#open.lease.return()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#isView ? Promise.resolve() : this.close()
  }

  async #read<T extends V>(
    keys: readonly Key[],
    options: CallOptions | undefined
  ): Promise<readonly (Entry<T> | undefined)[]> {
    const { lease, reader, timeoutMs } = this.#open
    lease.checkOpen()
    const { signal, timeout = timeoutMs } = checkOptions(options, CALL_OPTIONS)
    const fullKeys = Array.from(keys, (key) => this.#namespace.fullKey(key))
    const decoders = keys.map((key) => this.#namespace.decoderFor(key))
    for (const key of fullKeys) this.#checkWithin(key)
    const { entries } = await runOperation(reader.getMany(fullKeys, timeout), signal)
    return decoders.map((decoder, i) => decoder.entry<T>(entries[i]))
  }

  #checkScan(options: SnapshotScanOptions, names: readonly string[]) {
    const { lease, moment, timeoutMs } = this.#open
    lease.checkOpen()
    checkNames(options, [...names, ...CALL_OPTIONS])
    const { signal, timeout = timeoutMs, limit, reverse, keysOnly } = checkScan(options)
    const target = scanTarget(this.#namespace, options, moment.cuts.length)
    const { prefix } = this.#namespace.range(options)
    // Without a prefix of its own, a scan may be wider than the snapshot. The nodes narrow it.
    if (target.prefixes !== undefined)
      for (const { bytes } of target.prefixes)
        this.#checkWithin(resolveRange(bytes, options).prefix)
    else if (options.prefix !== undefined || !startsWith(moment.prefix, prefix))
      this.#checkWithin(prefix)
    const query = { ...target, limit, reverse, keysOnly, consistency: 'strong' } as const
    return { query, signal, timeoutMs: timeout }
  }

  #checkWithin(key: Uint8Array): void {
    const { prefix } = this.#open.moment
    if (!startsWith(key, prefix))
      throw invalid(`${quote(key)} is outside the snapshot, which has the prefix ${quote(prefix)}`)
  }
}

traceCalls(SnapshotView.prototype, {
  prefix: 'snapshot.',
  iterators: ['scan'],
  except: ['namespace']
})

const quote = (key: Uint8Array): string => JSON.stringify(new TextDecoder().decode(key))
