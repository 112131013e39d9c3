import { compareBytes, concatBytes, equalBytes } from '../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { errorOf, failure, invalid } from '../../base/protocol/errors.ts'
import type { ScanOptions } from '../api/api.ts'
import type { Entry, KeyEntry } from '../api/key-api.ts'
import {
  type CheckedOptions,
  checkInteger,
  checkNames,
  checkOptions,
  groupsOf,
  keyPart,
  resolveRange
} from '../calls/arguments.ts'
import type { Namespace } from '../calls/namespace.ts'
import { runCall, runOperation } from '../calls/promises.ts'
import type { CallContext } from '../operations/call-context.ts'
import {
  type ScanContext,
  type ScanPrefix,
  ScanStream,
  type StreamEntry,
  type StreamOptions,
  type StreamQuery
} from '../operations/scans/scan.ts'

export async function* iterateScan<E>(
  context: ScanContext,
  query: StreamQuery | (() => Promise<StreamQuery>),
  scanOptions: StreamOptions & {
    readonly signal: AbortSignal | undefined
    readonly decode: (entry: StreamEntry) => E
  }
): AsyncGenerator<E, undefined, undefined> {
  const { signal, decode, ...options } = scanOptions
  const resolved = typeof query === 'function' ? await query() : query
  const stream = new ScanStream(context, resolved, options)
  try {
    for (;;) {
      const { entries } = await runOperation(stream.read(), signal)
      if (entries.length === 0) return undefined
      for (const entry of entries) {
        signal?.throwIfAborted()
        yield decode(entry)
      }
    }
  } finally {
    stream.stop()
  }
}

interface CheckedScan extends CheckedOptions {
  readonly limit: number | undefined
  readonly reverse: boolean
  readonly keysOnly: boolean
}

const READ_OPTIONS = ['signal', 'timeout', 'consistency'] as const
const PREFIXES_MAX = 1_024
export const SCAN_OPTIONS = [
  'prefixes',
  'prefix',
  'start',
  'end',
  'limit',
  'reverse',
  'keysOnly'
] as const

/** Throws invalid_argument. The range is validated separately, by `scanTarget`. */
export function checkScan(options: ScanOptions): CheckedScan {
  checkNames(options, [...SCAN_OPTIONS, ...READ_OPTIONS])
  const { signal, timeout, consistency, limit, reverse, keysOnly } = options
  return {
    ...checkOptions({ signal, timeout, consistency }, READ_OPTIONS),
    limit: checkInteger(limit, 'limit', 1),
    reverse: checkBoolean(reverse, 'reverse'),
    keysOnly: checkBoolean(keysOnly, 'keysOnly')
  }
}

export const partitionCount = (context: CallContext): number =>
  clusterMapOf(context).settings.partitions

/** A client from `createClient` has no cluster map until it has connected. */
export async function awaitMap(
  context: Pick<CallContext, 'call'>,
  { timeoutMs, signal }: { readonly timeoutMs: number; readonly signal: AbortSignal | undefined }
): Promise<void> {
  await runCall(context, { kind: 'await-map' }, { timeoutMs }, signal)
}

export function clusterMapOf({ map }: CallContext): ClusterMap {
  if (map !== undefined) return map
  throw errorOf(failure('unavailable', 'the cluster map has not been received yet; retry later'))
}

/** Resolves the options that select keys. Throws invalid_argument and too_large. */
export function scanTarget<V>(
  namespace: Namespace<V>,
  options: ScanOptions,
  partitions: number
): Pick<StreamQuery, 'span' | 'groups' | 'prefixes'> {
  const { prefixes: given, reverse } = options
  if (given === undefined) {
    const range = namespace.range(options)
    return { span: range.span, groups: groupsOf(range, partitions) }
  }
  if (!Array.isArray(given)) throw invalid('prefixes must be an array')
  if (given.length > PREFIXES_MAX)
    throw invalid(`the scan has ${given.length} prefixes; the maximum is ${PREFIXES_MAX}`)
  const prefixes = given.map((prefix): ScanPrefix => {
    const bytes = namespace.range({ prefix: keyPart(prefix) }).prefix
    return { bytes, groups: groupsOf(resolveRange(bytes, options), partitions) }
  })
  checkDisjoint(prefixes)
  const { span } = resolveRange(new Uint8Array(0), options)
  return { span, groups: [], prefixes: reverse ? prefixes.reverse() : prefixes }
}

function checkDisjoint(prefixes: readonly ScanPrefix[]): void {
  const sorted = prefixes
    .map(({ bytes }, index) => ({ bytes, index }))
    .sort((a, b) => compareBytes(a.bytes, b.bytes))
  for (const [i, { bytes, index }] of sorted.entries()) {
    const next = sorted[i + 1]
    if (next === undefined || !equalBytes(next.bytes.subarray(0, bytes.length), bytes)) continue
    throw invalid(`prefixes[${next.index}] begins with prefixes[${index}]; they must not overlap`)
  }
}

export function fullKeyOf({ prefix, key }: Pick<StreamEntry, 'prefix' | 'key'>): Uint8Array {
  return prefix === undefined ? key : concatBytes([prefix.bytes, key])
}

export function checkBoolean(value: unknown, name: string): boolean {
  if (value === undefined || typeof value === 'boolean') return value ?? false
  throw invalid(`${name} must be true or false`)
}

export function scanDecoder<V, T extends V>(
  namespace: Namespace<V>,
  keysOnly: boolean
): (entry: StreamEntry) => Entry<T> | KeyEntry {
  return (entry) => {
    const decoder = namespace.decoderForStored(fullKeyOf(entry))
    return keysOnly ? decoder.keyEntry(entry) : decoder.lazyEntry<T>(entry)
  }
}
