import type { Coroutine } from '../../../base/platform/coroutine.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { CallContext } from '../call-context.ts'
import { request } from '../requests.ts'

export const OTHER_CLUSTER = 'the cursor belongs to another cluster'

const FOREIGN = failure('invalid_argument', `from: ${OTHER_CLUSTER}`)
const RESTORED = failure(
  'compacted',
  'the cursor belongs to the cluster whose backup was restored here, and a backup has no ' +
    'changes; read the keys again, as the option initial does'
)

interface ForeignCursor {
  /** The tag of the cluster that wrote the cursor. */
  readonly tag: string
  /** Any partition. Each of them knows the restores. */
  readonly group: GroupId
  readonly timeoutMs: number
}

/**
 * Finds the failure for a watch or feed that is to resume from the cursor of another cluster:
 * `compacted` if a backup of that cluster was restored here, and otherwise `invalid_argument`.
 */
export function* refuseForeignCursor(
  context: Pick<CallContext, 'call'>,
  { tag, group, timeoutMs }: ForeignCursor
): Coroutine<Failure> {
  const operation = { kind: 'restore-sources', group } as const
  const outcome = yield* request(context, operation, { timeoutMs })
  const isRestored = outcome.ok && outcome.clusters.some((source) => source.startsWith(tag))
  return isRestored ? RESTORED : FOREIGN
}
