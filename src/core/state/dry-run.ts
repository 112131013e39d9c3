import type { DataOperation } from '../../base/protocol/key-operation.ts'
import type { KeyRecord } from '../../base/protocol/key-record.ts'
import type { AbortReason, KeyResult, Result } from '../../base/protocol/result.ts'
import type { Part } from '../../base/protocol/transaction.ts'
import type { Hold } from './intents.ts'
import { type CommandContext, evaluateWrite, unlessExpired } from './keys.ts'
import { keyText } from './row-keys.ts'

export type Aborted = Result & { readonly type: 'aborted' }

export const aborted = (why: AbortReason): Aborted => ({ type: 'aborted', why })

/** The results of a dry run, and the write that it would make to each key (by `keyText`). */
interface TentativeWrites {
  readonly results: readonly KeyResult[]
  readonly written: Map<string, Hold & { readonly type: 'write' }>
}

/** Evaluates `writes` without applying them. Each write sees the effects of the earlier ones. */
export function dryRun(
  { group, writes }: Pick<Part, 'group' | 'writes'>,
  read: (write: DataOperation) => KeyRecord | undefined,
  context: CommandContext
): TentativeWrites | Aborted {
  const written = new Map<string, Hold & { readonly type: 'write' }>()
  const results: KeyResult[] = []
  for (const operation of writes) {
    const { key } = operation
    const name = keyText(key)
    const before = written.get(name)
    const current =
      before === undefined ? read(operation) : visibleRecord(before.next, context.time)
    const { result, next } = evaluateWrite(operation, current, context)
    if (next === 'same') {
      if (result.type === 'out-of-bounds')
        return aborted({ ...result, group, index: results.length })
      return aborted(result.type === 'not-a-number' ? 'not_a_number' : result.type)
    }
    results.push(result)
    written.set(name, { type: 'write', key, next })
  }
  return { results, written }
}

/** Hides a record that the same transaction wrote with a TTL of 0, since it expires at once. */
function visibleRecord(next: KeyRecord | undefined, time: number): KeyRecord | undefined {
  return next === undefined ? undefined : unlessExpired(next, time)
}
