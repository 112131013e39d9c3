import type { CallOptions, Entry, Key } from '../../client/api/key-api.ts'
import type { ClientInternals } from '../../client/calls/internals.ts'
import { hasCode, runOperation } from '../../client/calls/promises.ts'
import { readAll } from '../../client/operations/transactions/read-keys.ts'
import { TransactionRetries } from '../../client/operations/transactions/transaction-retries.ts'
import {
  distinct,
  nameOfKey,
  type ReadSet
} from '../../client/operations/transactions/transaction-steps.ts'

/** A batch whose values are too large for one read is divided into this many. */
const DIVISOR = 8

/**
 * Reads keys with one request for each log, and yields their entries in order. Unlike `getMany`, it
 * is no snapshot, and so has no limit of size.
 */
export async function* readEntries(
  { context, namespace, checkOpen, timeoutMs }: ClientInternals<Uint8Array>,
  keys: readonly Key[],
  { signal, timeout = timeoutMs }: CallOptions,
  onRead?: (reads: ReadSet) => void
): AsyncGenerator<(Entry<Uint8Array> | undefined)[]> {
  const unread = keys.map((key) => namespace.fullKey(key))
  for (let size = unread.length; unread.length > 0;) {
    checkOpen()
    const loop = new TransactionRetries(context, { timeoutMs: timeout })
    const query = { keys: distinct(unread.slice(0, size)), consistency: 'strong' } as const
    const all = await runOperation(readAll(loop, query), signal).catch((error: unknown) => {
      if (size === 1 || !hasCode(error, 'too_large')) throw error
    })
    if (all === undefined) {
      size = Math.ceil(size / DIVISOR)
      continue
    }
    onRead?.(all.reads)
    yield unread
      .splice(0, size)
      .map((key) => namespace.decoderForStored(key).entry(all.reads.get(nameOfKey(key))?.record))
  }
}
