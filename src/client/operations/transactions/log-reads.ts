import { type Coroutine, spawn, suspend } from '../../../base/platform/coroutine.ts'
import { totalBytes } from '../../../base/protocol/bytes.ts'
import {
  LOG_SCANS_MAX,
  type LogRead,
  type LogScan
} from '../../../base/protocol/commit/log-read.ts'
import type { OrFailure } from '../../../base/protocol/errors.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { GroupId, LogId } from '../../../base/protocol/ids.ts'
import type { PartitionSet } from '../../../base/protocol/keys/partition-set.ts'
import { TRANSACTION_OPERATIONS_MAX } from '../../../base/protocol/limits.ts'
import { MANY_KEY_BYTES_MAX } from '../../../base/protocol/reads/get-many.ts'
import type { CallOf, CallOutcome, CallResults } from '../../routing/calls/types.ts'
import type { BaseContext } from '../base-context.ts'

/** The state of a log that a read shows. */
export interface Origin {
  readonly partitions: PartitionSet
  readonly stamp: Stamp
  /** Otherwise the read may show a later state. */
  readonly isExact: boolean
}

/** Where the results of one caller begin in a shared reply. */
export type LogPart = OrFailure<{
  readonly reply: CallResults['log-read']
  readonly firstKey: number
  readonly firstScan: number
}>

interface Batch {
  readonly log: LogId
  readonly group: GroupId
  readonly keys: Uint8Array[]
  readonly scans: LogScan[]
  keyBytes: number
  readonly callers: ((outcome: CallOutcome<'log-read'>) => void)[]
}

interface Reader {
  readonly context: Pick<BaseContext, 'timers'>
  readonly holder: number | undefined
  call(operation: CallOf<'log-read'>): Coroutine<CallOutcome<'log-read'>>
}

const NONE: readonly never[] = []

/** Sends the keys and scans that a transaction asks of a log in one turn as one request. */
export class LogReads {
  readonly #reader: Reader
  readonly #unsent: Batch[] = []

  constructor(reader: Reader) {
    this.#reader = reader
  }

  /** `group` is a partition of `log`. The keys and scans must fit one request by themselves. */
  *read(log: LogId, group: GroupId, query: Partial<LogRead>): Coroutine<LogPart> {
    const { keys = NONE, scans = NONE } = query
    const keyBytes = totalBytes(keys)
    let batch = this.#unsent.findLast((one) => one.log === log)
    const fits =
      batch !== undefined &&
      batch.keys.length + keys.length <= TRANSACTION_OPERATIONS_MAX &&
      batch.keyBytes + keyBytes <= MANY_KEY_BYTES_MAX &&
      batch.scans.length + scans.length <= LOG_SCANS_MAX
    if (batch === undefined || !fits) batch = this.#begin(log, group)
    const { callers } = batch
    const [firstKey, firstScan] = [batch.keys.length, batch.scans.length]
    batch.keys.push(...keys)
    batch.scans.push(...scans)
    batch.keyBytes += keyBytes
    const reply = yield* suspend<CallOutcome<'log-read'>>((done) => void callers.push(done))
    if (reply.ok) return { ok: true, reply, firstKey, firstScan }
    if (reply.failure.code !== 'forbidden' || callers.length === 1) return reply
    // Only another read may be forbidden, and a callback can catch that error.
    const own = yield* this.send(group, query)
    return own.ok ? { ok: true, reply: own, firstKey: 0, firstScan: 0 } : own
  }

  /** Sends a request that no other caller shares. */
  send(group: GroupId, { keys = NONE, scans = NONE, checks = NONE }: Partial<LogRead>) {
    const { holder } = this.#reader
    return this.#reader.call({ kind: 'log-read', group, keys, scans, checks, holder })
  }

  #begin(log: LogId, group: GroupId): Batch {
    const batch: Batch = { log, group, keys: [], scans: [], keyBytes: 0, callers: [] }
    if (this.#unsent.push(batch) === 1) this.#reader.context.timers.soon(() => this.#flush())
    return batch
  }

  #flush(): void {
    for (const batch of this.#unsent.splice(0))
      spawn(this.send(batch.group, batch), (outcome) => {
        for (const done of batch.callers) done(outcome)
      })
  }
}

/** Divides the items into as few parts as fit one request each. */
export function inRequests<T>(items: readonly T[], bytesOf: (item: T) => number): T[][] {
  const parts: T[][] = []
  let bytes = Number.POSITIVE_INFINITY
  for (const item of items) {
    bytes += bytesOf(item)
    const last = parts.at(-1)
    if (last && last.length < TRANSACTION_OPERATIONS_MAX && bytes <= MANY_KEY_BYTES_MAX)
      last.push(item)
    else {
      parts.push([item])
      bytes = bytesOf(item)
    }
  }
  return parts
}
