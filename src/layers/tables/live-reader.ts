import type { GroupId } from '../../base/protocol/ids.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { internalsOf } from '../../client/calls/internals.ts'
import { fullKeyOf, iterateScan, partitionCount, scanTarget } from '../../client/keys/scan.ts'
import type { CallContext } from '../../client/operations/call-context.ts'
import type { CallOutcome } from '../../client/routing/calls/types.ts'
import { readEntries } from './batched-reads.ts'
import type { Store } from './catalogue.ts'
import { type QueryReader, readerOf } from './reader.ts'

const RATE_WAITS_MAX = 8

/** The reader of a live query. It notes in `oldest` the lowest log index that it has read. */
export function liveReaderOf(
  store: Store,
  options: CallOptions,
  oldest: Map<GroupId, number>
): QueryReader {
  const internals = internalsOf(store, 'openTables()')
  const { namespace } = internals
  const { signal, timeout: timeoutMs = internals.timeoutMs } = options
  const call = { value: observedCall(internals.context, oldest) }
  const context: CallContext = Object.create(internals.context, { call })
  const client = { ...internals, context }
  return {
    ...readerOf(store, options),
    getEntries: (keys) => readEntries(client, keys, options),
    getEntry: async (key) => (await readEntries(client, [key], options).next()).value[0],
    scan(range) {
      const { limit, reverse = false } = range
      const target = scanTarget(namespace, range, partitionCount(context))
      const query = { ...target, limit, reverse, keysOnly: false, consistency: 'strong' } as const
      return iterateScan(context, query, {
        timeoutMs,
        signal,
        decode: (entry) => namespace.decoderForStored(fullKeyOf(entry)).lazyEntry(entry)
      })
    }
  }
}

/**
 * Large replies can use up a caller's rate for longer than the timeout. A load that has begun waits
 * for that time, because it would fail at the same place whenever it started over.
 */
function observedCall(context: CallContext, oldest: Map<GroupId, number>): CallContext['call'] {
  const observe = (outcome: CallOutcome): void => {
    if (!outcome.ok) return
    const isSingle = outcome.kind === 'get' || outcome.kind === 'scan'
    const reads = outcome.kind === 'log-read' ? outcome.reads : isSingle ? [outcome] : []
    for (const { group, applied } of reads.filter((read) => read !== undefined))
      oldest.set(group, Math.min(applied, oldest.get(group) ?? applied))
  }
  return (operation, options, done) => {
    const cancels: (() => void)[] = []
    let waits = 0
    const send = (extraMs: number): void => {
      const timeoutMs = options.timeoutMs + extraMs
      const cancel = context.call(operation, { ...options, timeoutMs }, (outcome) => {
        const seen: CallOutcome = outcome
        const waitMs = seen.ok || oldest.size === 0 ? undefined : seen.failure.retryAfterMs
        if (waitMs !== undefined && waits++ < RATE_WAITS_MAX) return send(waitMs)
        observe(seen)
        done(outcome)
      })
      cancels.push(cancel)
    }
    send(0)
    return () => {
      waits = RATE_WAITS_MAX
      for (const cancel of cancels) cancel()
    }
  }
}
