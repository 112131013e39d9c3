import {
  type ScanBatch,
  type ScanContext,
  type ScanQuery,
  ScanStream,
  type StreamOptions
} from '../operations/scan.ts'
import { failure, invalid } from '../protocol/errors.ts'
import type { ScanEntry } from '../protocol/scan.ts'
import type { Entry, KeyEntry, ScanOptions } from './api.ts'
import { type CheckedOptions, checkInteger, checkNames, checkOptions } from './arguments.ts'
import type { Namespace } from './namespace.ts'
import { toPromise } from './promises.ts'

export async function* iterateScan<V, E extends Entry<V> | KeyEntry>(
  context: ScanContext,
  query: ScanQuery,
  scanOptions: StreamOptions & {
    readonly signal: AbortSignal | undefined
    readonly decode: (entry: ScanEntry) => E
  }
): AsyncGenerator<E, undefined, undefined> {
  const { signal, decode, ...options } = scanOptions
  const stream = new ScanStream(context, query, options)
  try {
    for (;;) {
      const { entries } = await toPromise<ScanBatch>(signal, (done) => {
        stream.next(done)
        return () => {
          stream.stop()
          done({ ok: false, failure: failure('timeout', 'the scan was cancelled') })
        }
      })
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
const SCAN_OPTIONS = ['prefix', 'start', 'end', 'limit', 'reverse', 'keysOnly'] as const

/** Throws invalid_argument. The range is validated separately, by `Namespace.range`. */
export function checkScan(options: ScanOptions): CheckedScan {
  checkNames(options, [...SCAN_OPTIONS, ...READ_OPTIONS])
  const { signal, timeout, consistency, limit, reverse, keysOnly } = options
  const call = {
    ...(signal === undefined ? {} : { signal }),
    ...(timeout === undefined ? {} : { timeout }),
    ...(consistency === undefined ? {} : { consistency })
  }
  return {
    ...checkOptions(call, READ_OPTIONS),
    limit: checkInteger(limit, 'limit', 1),
    reverse: checkBoolean(reverse, 'reverse'),
    keysOnly: checkBoolean(keysOnly, 'keysOnly')
  }
}

function checkBoolean(value: unknown, name: string): boolean {
  if (value === undefined || typeof value === 'boolean') return value ?? false
  throw invalid(`${name} must be true or false`)
}

export function entryDecoder<V, T extends V>(
  namespace: Namespace<V>
): (entry: ScanEntry) => Entry<T> {
  return ({ key, ...record }) => namespace.decoderForStored(key).lazyEntry<T>(record)
}

export function keyEntryDecoder<V>(namespace: Namespace<V>): (entry: ScanEntry) => KeyEntry {
  return ({ key, ...record }) => namespace.decoderForStored(key).keyEntry(record)
}
