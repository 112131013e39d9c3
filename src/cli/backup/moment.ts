import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { hasCode, runOperation } from '../../client/calls/promises.ts'
import { resolveTypedTime } from '../../client/keys/typed-time.ts'
import { findMoment } from '../../client/operations/moments/history-range.ts'
import type { Target } from './target.ts'

/** Rejects with KeyMeshError unless the history has the moment that the flag `name` gives. */
export async function stampOf(target: Target, text: string, name = '--at'): Promise<Stamp> {
  const { router, map, timeoutMs, signal } = target
  const at = await resolveTypedTime(router, { map, timeoutMs, signal, name, text })
  return (await runOperation(findMoment(router, { map, timeoutMs, at }), signal)).stamp
}

/** False also if the cluster cannot be asked. */
export function isDropped(target: Target, cursor: string): Promise<boolean> {
  return stampOf(target, cursor).then(
    () => false,
    (error: unknown) => hasCode(error, 'compacted')
  )
}
