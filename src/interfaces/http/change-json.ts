import { Buffer } from 'node:buffer'
import type { WatchedChange } from '../../base/protocol/reads/watch.ts'
import { jsonBytes } from './json-bytes.ts'

/** A change of a key, as HTTP and the command line print it. */
export interface PrintedChange extends Pick<WatchedChange, 'key' | 'revision' | 'expired'> {
  /** Undefined if the key was deleted or has expired. */
  readonly value: Uint8Array | undefined
  /** In Unix ms. */
  readonly time: number | undefined
  readonly previous?: { readonly value: Uint8Array; readonly revision: number } | undefined
  readonly previousLost?: true | undefined
}

export const typeOfChange = ({ value }: Pick<PrintedChange, 'value'>): 'put' | 'delete' =>
  value === undefined ? 'delete' : 'put'

/** The fields that do not apply are undefined, so `JSON.stringify` omits them. */
export function changeJson(change: PrintedChange, isBase64url: boolean): object {
  const { key, value, revision, expired, time, previous, previousLost } = change
  return {
    key: isBase64url ? Buffer.from(key).toString('base64url') : jsonBytes(key),
    value: value && jsonBytes(value),
    revision,
    expired: expired || undefined,
    time,
    previous: previous && { value: jsonBytes(previous.value), revision: previous.revision },
    previousLost
  }
}
