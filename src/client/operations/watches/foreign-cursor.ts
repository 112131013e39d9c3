import type { Coroutine } from '../../../base/platform/coroutine.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { CallContext } from '../call-context.ts'
import { request } from '../requests.ts'

const FOREIGN = failure('invalid_argument', 'from: the cursor belongs to another cluster')
const RESTORED = failure(
  'compacted',
  'the cursor belongs to the cluster whose backup was restored here, and a backup has no ' +
    'changes; read the keys again, as the option initial does'
)

/**
 * Finds the failure for a watch or feed that is to resume from a cursor with another cluster's
 * `tag`: `compacted` if a backup of that cluster was restored here, otherwise `invalid_argument`.
 */
export function* refuseForeignCursor(
  context: Pick<CallContext, 'call'>,
  tag: string,
  { groups, timeoutMs }: { readonly groups: readonly GroupId[]; readonly timeoutMs: number }
): Coroutine<Failure> {
  // Each partition knows the restores.
  const operation = { kind: 'restore-sources', group: groups[0] as GroupId } as const
  const outcome = yield* request(context, operation, { timeoutMs })
  const isRestored = outcome.ok && outcome.clusters.some((source) => source.startsWith(tag))
  return isRestored ? RESTORED : FOREIGN
}
