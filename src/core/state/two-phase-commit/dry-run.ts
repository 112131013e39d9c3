import type { AbortReason, KeyResult, Result } from '../../../base/protocol/commands/result.ts'
import type { Part } from '../../../base/protocol/commit/transaction.ts'
import { type CopiedPut, isCopiedPut } from '../../../base/protocol/keys/operation.ts'
import type { KeyRecord } from '../../../base/protocol/keys/record.ts'
import type { Hold, Writes } from '../keys/holds.ts'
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
import type { PreparedMember } from './intents.ts'

export type Aborted = Result & { readonly type: 'aborted' }

export const aborted = (why: AbortReason): Aborted => ({ type: 'aborted', why })

export const BLOCKED = aborted('blocked')
/** The outcome depends on a value that the only voter has lost; see `Keys.dependsOnLoss`. */
export const UNDECIDABLE = aborted('ended')

/** The outcome of checks and a dry run: the results of the writes, and the holds that they need. */
export interface Evaluation {
  readonly results: readonly KeyResult[]
  readonly holds: readonly Hold[]
  readonly expiryTime: number
  readonly members?: readonly PreparedMember[] | undefined
}

/** The results of a dry run, and the write that it would make to each key. */
interface TentativeWrites {
  readonly results: readonly KeyResult[]
  readonly written: Writes
}

/** The revision that all writes of a part share, or undefined if the part changes nothing. */
export function revisionIn({ results }: Pick<Evaluation, 'results'>): number | undefined {
  for (const result of results) if ('revision' in result) return result.revision
  return undefined
}

/** Evaluates `writes` without applying them. Each sees the effects of the others, and `earlier`. */
export function dryRun(
  { group, writes, expiryTime }: Pick<Part, 'group' | 'writes' | 'expiryTime'>,
  keys: Pick<Keys, 'read' | 'stored'>,
  context: CommandContext,
  earlier?: Writes
): TentativeWrites | Aborted {
  const written: Writes = new Map()
  const results: KeyResult[] = []
  const time = expiryTime ?? context.time
  let lastNumber = context.number
  for (const operation of writes) {
    const { key } = operation
    const name = keyText(key)
    const before = written.get(name) ?? earlier?.get(name)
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
export function visibleRecord(next: KeyRecord | undefined, time: number): KeyRecord | undefined {
  return next === undefined ? undefined : unlessExpired(next, time)
}
