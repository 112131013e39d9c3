import { cursorKeyOf } from '../../base/protocol/backup/copy-target.ts'
import type { KeyMesh } from '../api/api.ts'
import type { CallOptions } from '../api/key-api.ts'
import { internalsOf } from '../calls/internals.ts'
import { hasCode, runCall } from '../calls/promises.ts'
import type { CallContext } from '../operations/call-context.ts'
import { MARKER, PREFIX_LENGTH_MAX } from './claim-prefix.ts'

interface Reader {
  readonly context: CallContext
  readonly timeoutMs: number
  readonly signal?: AbortSignal | undefined
}

/** Looks for the cursor of a copy into `prefix` or a shorter one, as far as the user may read. */
export async function findCopyCursor(
  { context, timeoutMs, signal }: Reader,
  prefix: Uint8Array
): Promise<Uint8Array | undefined> {
  try {
    for (let length = Math.min(prefix.length, PREFIX_LENGTH_MAX); length > 0; length--) {
      const key = cursorKeyOf(prefix.subarray(0, length))
      const get = { kind: 'get', key, consistency: 'strong' } as const
      const { record } = await runCall<'get'>(context, get, { timeoutMs, queues: true }, signal)
      if (record !== undefined) return key
    }
  } catch (error) {
    if (!hasCode(error, 'forbidden')) throw error
  }
  return undefined
}

/** Whether a copier writes the store in this namespace. */
export async function isCopiedStore<V>(store: KeyMesh<V>, call: CallOptions): Promise<boolean> {
  const { context, namespace, timeoutMs } = internalsOf(store, 'the store')
  const prefix = namespace.fullKey(MARKER).subarray(0, -MARKER.length)
  const reader = { context, timeoutMs: call.timeout ?? timeoutMs, signal: call.signal }
  return (await findCopyCursor(reader, prefix)) !== undefined
}
