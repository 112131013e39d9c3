import { NO_BYTES, utf8 } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { TTL_MS_MAX } from '../../base/protocol/limits.ts'
import type { Tx } from '../../client/api/api.ts'
import { checkFlag, checkInteger, checkNames, checkValue } from '../../client/calls/arguments.ts'
import { TxView } from '../../client/transactions/transaction-attempt.ts'
import { BLOCKED_MS, KeyedJob } from './keyed-job.ts'
import { encodeJobKey, withJobKey } from './names.ts'
import { jobKey, type Store } from './store.ts'
import { traceTtlOf } from './trace-context.ts'

export const ADD_OPTIONS = ['delay', 'key', 'rerun'] as const

export type UncheckedAddOptions = Partial<Record<(typeof ADD_OPTIONS)[number], unknown>>

interface Origin {
  newId(delayMs: number): string
  readonly trace?: Uint8Array | undefined
}

/** Validates and encodes a job. Returns the function that adds it to a transaction. */
export function prepareJob<T, V>(
  store: Store<T, V>,
  value: T,
  options: UncheckedAddOptions,
  { newId, trace }: Origin
) {
  checkNames(options, ADD_OPTIONS)
  const delayMs = checkInteger(options.delay, 'delay', 0, TTL_MS_MAX) ?? 0
  const key = 'key' in options ? encodeJobKey(options.key) : undefined
  const reruns = checkFlag(options.rerun, 'rerun')
  if (reruns && key === undefined) throw invalid('rerun needs the key of the job')
  const encoded = checkValue(store.codec, value)
  const id = key === undefined ? newId(delayMs) : withJobKey(newId(delayMs), key)
  return <W>(tx: Tx<W>): string | Promise<string> => {
    const own = TxView.rebase(tx, store.namespace)
    const write = (job: Uint8Array): void => {
      own.put(jobKey('pending', job), encoded)
      if (trace) own.put(jobKey('trace', job), trace, { ttl: traceTtlOf(delayMs) })
    }
    const add = (predecessor?: Uint8Array): string => {
      const job = utf8(id)
      write(job)
      if (predecessor) own.put(jobKey('after', job), predecessor)
      if (delayMs > 0) own.put(jobKey('delay', job), NO_BYTES, { ttl: delayMs })
      else if (predecessor) own.put(jobKey('delay', job), predecessor, { ttl: BLOCKED_MS })
      return id
    }
    if (key === undefined) return add()
    const keyed = KeyedJob.of(store, tx, key)
    return reruns ? keyed.rerun({ add, update: write }) : keyed.addIfAbsent(add)
  }
}
