import type { KeyMesh } from '../../client/api/api.ts'
import { bytes } from '../../client/codecs/codecs.ts'
import { openKeyMesh } from '../../client/keymesh.ts'
import type { CallContext } from '../../client/operations/call-context.ts'

/**
 * The public API on a context that its owner closes, with strong reads that wait out an overload.
 */
export function bytesClient(context: CallContext, timeoutMs: number): KeyMesh<Uint8Array> {
  const defaults = { timeoutMs, consistency: 'strong', retryOverloaded: true } as const
  return openKeyMesh({ context, close: (done) => done() }, defaults, bytes)
}
