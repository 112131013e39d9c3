import type { Coroutine } from '../../base/platform/coroutine.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { failure, type OrFailure } from '../../base/protocol/errors.ts'
import type { ReadContext } from './call-context.ts'
import { request } from './requests.ts'

const NO_MAP = failure('unavailable', 'the cluster map is not known yet; retry shortly')

/** Returns the cluster map, and waits only if there is none yet. */
export function* knownMap(
  context: Pick<ReadContext, 'call' | 'view'>,
  timeoutMs: number
): Coroutine<OrFailure<{ readonly map: ClusterMap }>> {
  let map = context.view?.map
  if (map === undefined) {
    const outcome = yield* request(context, { kind: 'await-map' }, { timeoutMs })
    if (!outcome.ok) return outcome
    // In a node, the view is not that of the router, which may get a map first.
    map = context.view?.map
  }
  return map === undefined ? { ok: false, failure: NO_MAP } : { ok: true, map }
}
