import { invalid } from '../../base/protocol/errors.ts'
import type { Cleared, ClearOptions, Consistency, CountOptions } from '../api/api.ts'
import type { Bounds } from '../api/key-api.ts'
import { checkNames, checkOptions, groupsOf, type OptionName } from '../calls/arguments.ts'
import type { ClientInternals } from '../calls/internals.ts'
import { toPromise } from '../calls/promises.ts'
import { type CountOutcome, countRange } from '../operations/scans/count-range.ts'
import { type DeleteRangeOutcome, deleteRange } from '../operations/scans/delete-range.ts'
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

/** Implements `kv.clear`. */
export async function clearRange<V>(
  client: ClientInternals<V>,
  options: ClearOptions
): Promise<Cleared> {
  const { span, groups, signal, time } = checkRange(client, options, ['signal', 'timeout'])
  // An unset variable must not widen the range.
  const unset = BOUNDS.find((name) => name in options && (options[name] ?? null) === null)
  if (unset !== undefined)
    throw invalid(`${unset} is ${options[unset]}; give it a value, or omit it`)
  if (span.start.length === 0 && span.end === undefined)
    throw invalid('the range has all keys of the cluster; give a prefix, or clear a namespace')
  if (!client.context.map) await awaitMap(client.context, { ...time, signal })
  const limits = { ...time, deadline: Number.POSITIVE_INFINITY }
  const { deleted } = await toPromise<DeleteRangeOutcome>(signal, (done) =>
    deleteRange(client.context, { groups: groups(), span }, limits, done)
  )
  return { deleted }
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
