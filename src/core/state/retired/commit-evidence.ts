import { decodeCommand, operationTypeOf } from '../../../base/protocol/commands/command.ts'
import type { Vote } from '../../../base/protocol/commands/result.ts'
import type { TransactionId } from '../../../base/protocol/commit/transaction.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { transactionName } from '../rows/row-keys.ts'
import type { TransactionRecord } from '../two-phase-commit/transaction-records.ts'

// What a recovery needs to know about the records that CREATE has made pending, and COMMIT or ABORT
// ends. A COMMIT between the chunks of a large write was skipped, and so proves nothing.

/** Collects the transactions that a committed COMMIT in the logs of a disk has committed. */
export class CommitEvidence {
  readonly #committed = new Set<string>()
  /** For each group, the transactions of its COMMITs since its last command of a chunked write. */
  readonly #lastCommits = new Map<GroupId, Set<string>>()
  /** A COMMIT that follows an ABORT proves nothing. */
  readonly #aborted = new Set<string>()

  /** Call for the commands of each committed entry, in log order. */
  add(group: GroupId, commands: readonly Uint8Array[]): void {
    for (const bytes of commands) {
      const type = operationTypeOf(bytes)
      if (type === 'apply-chunk') this.onChunksPending(group)
      else if (type === 'store-chunks') {
        for (const name of this.#lastCommits.get(group) ?? []) this.#committed.add(name)
        this.#lastCommits.delete(group)
      } else if (type === 'abort' || type === 'commit') {
        const name = transactionName(decodeCommand(bytes))
        if (type === 'abort') this.#aborted.add(name)
        else if (!this.#aborted.has(name))
          this.#lastCommits.getOrInsertComputed(group, () => new Set()).add(name)
      }
    }
  }

  /** Call where the group has pending chunks, which means that it has skipped its last COMMITs. */
  onChunksPending(group: GroupId): void {
    this.#lastCommits.delete(group)
  }

  proves(id: TransactionId): boolean {
    const name = transactionName(id)
    return this.#committed.has(name) || this.#lastCommits.values().some((last) => last.has(name))
  }
}

interface Anchor {
  readonly chunks: { readonly pending: { readonly count: number } | undefined }
  readonly applied: { readonly index: number }
  readonly counter: number
  readonly transactions: { record(id: TransactionId): TransactionRecord | undefined }
}

/** The pending records that an entry ends, and whether it commits them. `anchor` is before it. */
export function recordsEndedBy(
  commands: readonly Uint8Array[],
  { chunks, applied, counter, transactions }: Anchor
): ReadonlyMap<TransactionRecord, boolean> {
  const ended = new Map<TransactionRecord, boolean>()
  const [head] = commands
  const first =
    head && operationTypeOf(head) === 'store-chunks' ? decodeCommand(head).operation : undefined
  const isStored =
    first?.type === 'store-chunks' && first.index === applied.index && first.counter === counter
  let chunksLeft = chunks.pending?.count ?? (isStored ? first.chunks.length : 0)
  for (const bytes of commands) {
    const type = operationTypeOf(bytes)
    if (type === 'apply-chunk') chunksLeft--
    if (chunksLeft > 0 || (type !== 'commit' && type !== 'abort')) continue
    const record = transactions.record(decodeCommand(bytes))
    if (record?.state === 'pending') ended.getOrInsert(record, type === 'commit')
  }
  return ended
}

/** A participant that has applied the decision no longer stores its vote, and gets an empty one. */
export function commitOf(
  { term, others }: TransactionRecord,
  voteIn: (group: GroupId) => Vote | undefined
) {
  const votes = others.map((group) => voteIn(group) ?? { group, applied: 0, results: [] })
  return { type: 'commit', term, votes } as const
}
