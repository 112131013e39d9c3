import { type Coroutine, inParallel } from '../../../base/platform/coroutine.ts'
import { logsOfGroups } from '../../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import { LOG_READS_SINCE } from '../../../base/protocol/commit/log-read.ts'
import { type Failure, failure, type OrFailure } from '../../../base/protocol/errors.ts'
import { TRANSACTION_BYTES_MAX } from '../../../base/protocol/limits.ts'
import type { Consistency } from '../../../base/protocol/links/request.ts'
import { groupOf } from '../../routing/calls/transaction-plan.ts'
import type { ReadContext } from '../call-context.ts'
import { inRequests, type Origin } from './log-reads.ts'
import type { TransactionRetries } from './transaction-retries.ts'
import { nameOfKey, type ReadKey, type ReadSet } from './transaction-steps.ts'

/** A reply of a log has up to 2 MiB, and that of a get up to 1 MiB. */
const REQUESTS_IN_FLIGHT_MAX = 32
export const GETS_IN_FLIGHT_MAX = 64
const CANNOT_HOLD = failure('overloaded', 'the node cannot hold the values now')

export interface ReadQuery {
  /** They must be distinct. */
  readonly keys: readonly Uint8Array[]
  readonly consistency: Consistency
}

/** A key that needs a get of its own, and the state of its log before that get. */
interface Alone {
  readonly key: Uint8Array
  readonly origin?: Origin
}

export const mapWithLogReads = ({ map }: ReadContext): ClusterMap | undefined =>
  map !== undefined && map.clusterVersion >= LOG_READS_SINCE ? map : undefined

/** Strong reads take one request for each log. The first failure cancels the remaining reads. */
export function* readAll(
  loop: TransactionRetries,
  { keys, consistency }: ReadQuery
): Coroutine<OrFailure<{ readonly reads: ReadSet }>> {
  if (loop.isPessimistic) yield* loop.lockForReading(keys)
  const reader = new KeyReader(loop, keys.length)
  const map = consistency === 'strong' ? mapWithLogReads(loop.context) : undefined
  let failed = map && (yield* reader.readByLog(map, keys))
  const alone = map ? reader.alone : keys.map((key) => ({ key }))
  if (alone.length > 0) failed ??= yield* reader.readAlone(alone, consistency)
  return failed ? { ok: false, failure: failed } : { ok: true, reads: reader.reads }
}

class KeyReader {
  readonly reads = new Map<string, ReadKey>()
  readonly alone: Alone[] = []
  readonly #loop: TransactionRetries
  readonly #keyCount: number
  #bytes = 0

  constructor(loop: TransactionRetries, keyCount: number) {
    this.#loop = loop
    this.#keyCount = keyCount
  }

  readByLog(map: ClusterMap, keys: readonly Uint8Array[]): Coroutine<Failure | undefined> {
    const logs = logsOfGroups(map)
    const byLog = Map.groupBy(keys, (key) => logs[groupOf(key, map.settings.partitions)])
    const requests = [...byLog.values()].flatMap((own) => inRequests(own, ({ length }) => length))
    const read = (own: readonly Uint8Array[]) => this.#readInLog(map, own)
    return inParallel(requests, REQUESTS_IN_FLIGHT_MAX, read, (failed) => failed)
  }

  /** A reply ends early if the values are large. */
  *#readInLog(map: ClusterMap, all: readonly Uint8Array[]): Coroutine<Failure | undefined> {
    const group = groupOf(all[0] as Uint8Array, map.settings.partitions)
    const log = logsOfGroups(map)[group] ?? group
    for (let keys = all; keys.length > 0;) {
      const part = yield* this.#loop.logs.read(log, group, { keys })
      if (!part.ok) return part.failure
      const { partitions, stamp, isAtomic, reads } = part.reply
      const own = reads.slice(part.firstKey, part.firstKey + keys.length)
      const origin = { partitions, stamp, isExact: isAtomic }
      for (const [i, read] of own.entries()) {
        const key = keys[i] as Uint8Array
        if (read === undefined) this.alone.push({ key, origin: { ...origin, isExact: false } })
        else
          this.#add({ key, record: read.record, group: read.group, applied: read.applied, origin })
      }
      const excess = this.#excess()
      if (excess !== undefined) return excess
      keys = keys.slice(own.length)
    }
    return undefined
  }

  readAlone(all: readonly Alone[], consistency: Consistency): Coroutine<Failure | undefined> {
    const loop = this.#loop
    const get = ({ key }: Alone) =>
      loop.call({ kind: 'get', key, consistency, holder: loop.holder })
    return inParallel(all, GETS_IN_FLIGHT_MAX, get, (outcome, index) => {
      if (!outcome.ok) return outcome.failure
      const { record, group, applied, absentSince } = outcome
      this.#add({ ...(all[index] as Alone), record, group, applied, absentSince })
      return this.#excess()
    })
  }

  #add(read: ReadKey): void {
    this.reads.set(nameOfKey(read.key), read)
    this.#bytes += read.record?.value.length ?? 0
  }

  #excess(): Failure | undefined {
    const bytes = this.#bytes
    if (bytes > TRANSACTION_BYTES_MAX) {
      const limit = `the maximum for one read is ${TRANSACTION_BYTES_MAX}. Read fewer keys at a time`
      return failure('too_large', `the values have at least ${bytes} bytes; ${limit}`)
    }
    const expectedBytes = (bytes / Math.max(1, this.reads.size)) * this.#keyCount
    const mayHold = this.#loop.options.mayHold?.(
      bytes,
      Math.min(expectedBytes, TRANSACTION_BYTES_MAX)
    )
    return mayHold === false ? CANNOT_HOLD : undefined
  }
}
