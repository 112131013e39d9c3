import type { LockCheck } from '../../base/protocol/commit/transaction.ts'
import { invalid } from '../../base/protocol/errors.ts'
import type { Cleared, ClearOptions, Consistency, CountOptions, Fence } from '../api/api.ts'
import type { Bounds, Range } from '../api/key-api.ts'
import { checkNames, checkOptions, groupsOf, type OptionName } from '../calls/arguments.ts'
import type { ClientInternals } from '../calls/internals.ts'
import type { Namespace } from '../calls/namespace.ts'
import { toPromise } from '../calls/promises.ts'
import { type CountOutcome, countRange } from '../operations/scans/count-range.ts'
import {
  type DeleteFence,
  type DeleteRangeOutcome,
  deleteRange
} from '../operations/scans/delete-range.ts'
import { runTransaction } from '../operations/transactions/transaction.ts'
import { awaitMap, partitionCount } from './scan.ts'

export const BOUNDS = ['prefix', 'start', 'end'] as const

/** Implements `kv.count`. */
export async function countKeys<V>(
  client: ClientInternals<V>,
  options: CountOptions,
  defaultConsistency: Consistency
): Promise<number> {
  const names = ['signal', 'timeout', 'consistency'] as const
  const { span, groups, signal, time, consistency } = checkRange(client, options, names)
  if (!client.context.map) await awaitMap(client.context, { ...time, signal })
  const query = { span, groups: groups(), consistency: consistency ?? defaultConsistency }
  const { count } = await toPromise<CountOutcome>(signal, (done) =>
    countRange(client.context, query, time, done)
  )
  return count
}

export async function countOf(entries: AsyncIterable<unknown>): Promise<number> {
  let count = 0
  for await (const _ of entries) count++
  return count
}

/** Implements `kv.clear`. */
export async function clearRange<V>(
  client: ClientInternals<V>,
  options: ClearOptions,
  checkOf: (fence: Fence) => LockCheck
): Promise<Cleared> {
  const { context, namespace } = client
  const { span, groups, signal, time } = checkRange(client, options, ['signal', 'timeout', 'fence'])
  checkClearable(namespace, options)
  const fence: DeleteFence | undefined = options.fence && {
    check: checkOf(options.fence),
    transact: (...args) => runTransaction(context, ...args)
  }
  if (!context.map) await awaitMap(context, { ...time, signal })
  const limits = { ...time, fence, deadline: Number.POSITIVE_INFINITY }
  const { deleted } = await toPromise<DeleteRangeOutcome>(signal, (done) =>
    deleteRange(context, { groups: groups(), span }, limits, done)
  ).catch(namespace.rethrow)
  return { deleted }
}

/** An unset variable must not widen the range of a clear. Throws invalid_argument. */
export function checkClearable<V>(namespace: Namespace<V>, range: Range): void {
  const unset = BOUNDS.find((name) => name in range && (range[name] ?? null) === null)
  if (unset !== undefined) throw invalid(`${unset} is ${range[unset]}; give it a value, or omit it`)
  const { span } = namespace.range(range)
  if (span.start.length === 0 && span.end === undefined)
    throw invalid('the range has all keys of the cluster; give a prefix, or clear a namespace')
}

function checkRange<V>(client: ClientInternals<V>, options: Bounds, names: readonly OptionName[]) {
  client.checkOpen()
  checkNames(options, [...BOUNDS, ...names])
  const { prefix: _prefix, start: _start, end: _end, ...call } = options
  const { signal, timeout, consistency } = checkOptions(call, names)
  const time = { timeoutMs: timeout ?? client.timeoutMs, isPatient: timeout === undefined }
  const range = client.namespace.range(options)
  const groups = () => groupsOf(range, partitionCount(client.context))
  return { span: range.span, groups, signal, time, consistency }
}
