import { KeyMeshError } from '../../base/protocol/errors.ts'
import type { KeyMesh } from '../api/api.ts'
import { followsAbort } from '../calls/promises.ts'
import type { LockHandle } from './locks.ts'

/**
 * Leases `value` to the lock's own key again whenever a renewal finds that key deleted or
 * overwritten. Ends with the grant, or with a call of `onError` if retrying cannot help.
 */
export function keepLeased<V>(
  kv: KeyMesh<V>,
  lock: LockHandle,
  value: V,
  onError: (error: unknown) => void
): void {
  const watch = (): void => lock.onceKeyUnleased(restore)
  const restore = (): void => {
    const { key, signal } = lock
    kv.put(key, value, { lease: lock, signal }).then(watch, (error: unknown) => {
      const isRetryable = error instanceof KeyMeshError && error.retryable
      if (isRetryable || followsAbort(error, signal)) watch()
      else onError(error)
    })
  }
  watch()
}
