import { type CopiedPut, isCopiedPut } from '../../../base/protocol/key-operation.ts'
import type { KeyRecord } from '../../../base/protocol/key-record.ts'
import type { AbortReason, KeyResult, Result } from '../../../base/protocol/result.ts'
import type { Part } from '../../../base/protocol/transaction.ts'
import type { Hold } from '../keys/holds.ts'
import {
  type CommandContext,
  evaluateWrite,
  type Keys,
  partNeededBy,
  successor,
  unlessExpired,
  type WriteEffect
} from '../keys/keys.ts'
import { keyText } from '../rows/row-keys.ts'

export type Aborted = Result & { readonly type: 'aborted' }

export const aborted = (why: AbortReason): Aborted => ({ type: 'aborted', why })

/** The results of a dry run, and the write that it would make to each key (by `keyText`). */
interface TentativeWrites {
  readonly results: readonly KeyResult[]
  readonly written: Map<string, Hold & { readonly type: 'write' }>
}

/** Evaluates `writes` without applying them. Each write sees the effects of the earlier ones. */
export function dryRun(
  { group, writes, expiryTime }: Pick<Part, 'group' | 'writes' | 'expiryTime'>,
  keys: Pick<Keys, 'read' | 'stored'>,
  context: CommandContext
): TentativeWrites | Aborted {
  const written = new Map<string, Hold & { readonly type: 'write' }>()
  const results: KeyResult[] = []
  const time = expiryTime ?? context.time
  let lastNumber = context.number
  for (const operation of writes) {
    const { key } = operation
    const name = keyText(key)
    const before = written.get(name)
    const current =
      before === undefined
        ? keys.read(key, time, partNeededBy(operation))
        : visibleRecord(before.next, time)
    const isCopy = isCopiedPut(operation)
    while (isCopy && lastNumber < context.number + operation.copied.rank)
      lastNumber = context.nextNumber()
    const { result, next } = isCopy
      ? evaluateCopy(operation, current, keys, context)
      : evaluateWrite(operation, current, context)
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

function evaluateCopy(
  { value, paged, copied }: CopiedPut,
  current: KeyRecord | undefined,
  keys: Pick<Keys, 'stored'>,
  { number }: CommandContext
): WriteEffect {
  const { pagesFrom, rank } = copied
  const pageSet = pagesFrom ? keys.stored(pagesFrom)?.attributes?.pageSet : paged.pageSet
  if (pagesFrom && !pageSet) return { result: { type: 'absent' }, next: 'same' }
  const isSkipped = copied.revision > (current?.revision ?? 0) && copied.revision < number
  const revision = isSkipped ? copied.revision : number + rank
  const attributes = pageSet === undefined ? copied.attributes : { pageSet }
  const next = successor(current, { value, attributes }, revision, paged.expiresAt)
  return {
    result: { type: 'written', revision },
    next: pageSet ? { ...next, pages: paged.pages } : next
  }
}

/** Hides a record that the same transaction wrote with a TTL of 0, since it expires at once. */
function visibleRecord(next: KeyRecord | undefined, time: number): KeyRecord | undefined {
  return next === undefined ? undefined : unlessExpired(next, time)
}
