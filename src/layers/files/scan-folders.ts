import { utf8 } from '../../base/protocol/bytes.ts'
import type { KeyMesh, ScanOptions } from '../../client/api/api.ts'
import type { Entry } from '../../client/api/key-api.ts'
import { internalsOf } from '../../client/calls/internals.ts'
import { checkScan, iterateScan, partitionCount, scanTarget } from '../../client/keys/scan.ts'

/**
 * Like a strong `kv.scan`, but may omit all keys of a folder except the first. Keys form a folder
 * if they are equal up to the first `delimiter` after the prefix.
 */
export function scanFolders(
  kv: KeyMesh,
  options: ScanOptions,
  delimiter: string
): AsyncIterable<Entry<unknown>> {
  const internals = internalsOf(kv, 'openFiles')
  const { context, namespace } = internals
  internals.checkOpen()
  const { signal, timeout = internals.timeoutMs, ...checked } = checkScan(options)
  const target = scanTarget(namespace, options, partitionCount(context))
  const offset = namespace.range(options).prefix.length
  const folders = { offset, delimiter: utf8(delimiter) }
  const query = { ...checked, ...target, consistency: 'strong', folders } as const
  return iterateScan(context, query, {
    timeoutMs: timeout,
    signal,
    decode: (entry) => namespace.decoderForStored(entry.key).lazyEntry(entry)
  })
}
