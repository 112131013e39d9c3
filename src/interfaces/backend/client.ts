import { realClock, realTimers, systemRandom } from '../../base/platform/system.ts'
import { TIMEOUT_MS_DEFAULT } from '../../base/protocol/limits.ts'
import type { KeyMesh } from '../../client/api/api.ts'
import { openKeyMesh } from '../../client/keymesh.ts'
import { type CallContext, createCallContext } from '../../client/operations/call-context.ts'
import { WriteBatches } from '../../client/operations/write-batches.ts'
import type { Backend } from './backend.ts'

const random = systemRandom()

/** A client whose every call goes through `backend`, which checks permissions and audits. */
export function clientOf(backend: Backend, trace = ''): KeyMesh {
  const context = contextOf(backend, trace)
  const defaults = { timeoutMs: TIMEOUT_MS_DEFAULT, consistency: 'strong' } as const
  return openKeyMesh({ context, close: (done) => done() }, defaults)
}

export function contextOf(backend: Backend, trace = ''): CallContext {
  const context = createCallContext({
    call: (operation, options, done) => backend.call(operation, { ...options, trace }, done),
    mergeableGroups: (query) => backend.mergeableGroups(query),
    // The dates of files and jobs must not depend on which node has received the request.
    clock: { monotonic: realClock.monotonic, wall: () => backend.date() },
    timers: realTimers,
    random,
    window: backend.window,
    get view() {
      return backend.view()
    },
    get map() {
      return backend.map()
    }
  })
  // The backend checks each write by itself, and then forms the batches.
  return Object.assign(context, { batches: new WriteBatches(context, () => undefined) })
}
