import type { GroupId } from '../../../../src/base/protocol/ids.ts'
import type { Consistency } from '../../../../src/base/protocol/links/request.ts'
import type { Index } from '../../../../src/core/raft/types.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import type { PartitionInvariants } from './partitions.ts'

interface ReturnedAnswer {
  readonly session: string
  readonly kind: 'get' | 'mutate'
  /** Always `strong` for a mutation. */
  readonly consistency: Consistency
  readonly group: GroupId
  /** Applied index of the replica that answered. */
  readonly applied: Index
  readonly called: number
}

/** The highest applied index returned to callers, per group and over time. */
class AppliedHistory {
  readonly #byGroup = new Map<GroupId, [at: number, index: Index][]>()

  raise(group: GroupId, at: number, index: Index): void {
    const history = this.#byGroup.get(group)
    const last = history?.at(-1)
    if (history === undefined) this.#byGroup.set(group, [[at, index]])
    else if (last !== undefined && index > last[1]) history.push([at, index])
  }

  before(group: GroupId, at: number): Index {
    const history = this.#byGroup.get(group) ?? []
    for (let i = history.length - 1; i >= 0; i--) {
      const [raised, index] = history[i] as [number, Index]
      if (raised < at) return index
    }
    return 0
  }
}

/**
 * Checks that answers reflect committed state and are monotonic. A strong answer is at least as new
 * as every answer returned before its call. A session answer is at least as new as the earlier
 * answers of its session.
 */
export class AnswerInvariants {
  readonly #partitions: PartitionInvariants
  readonly #global = new AppliedHistory()
  readonly #sessions = new Map<string, AppliedHistory>()

  constructor(partitions: PartitionInvariants) {
    this.#partitions = partitions
  }

  /** Must be called before the client that received the answer sends its next request. */
  onAnswer(
    { session, kind, consistency, group, applied, called }: ReturnedAnswer,
    now: number
  ): void {
    const prefix = `${session} observed index ${applied} of group ${group}`
    const committed = this.#partitions.lastIndex(group)
    if (applied > committed) {
      throw new Violation(
        `${prefix} (${kind}, ${consistency}), but the commit index is only ${committed}`
      )
    }
    const own = this.#historyOf(session)
    if (consistency !== 'eventual') {
      const minApplied = own.before(group, called)
      if (applied < minApplied)
        throw new Violation(
          `${prefix} (${consistency}) although its session had already observed index ` +
            `${minApplied}`
        )
    }
    if (consistency === 'strong') {
      const minApplied = this.#global.before(group, called)
      if (applied < minApplied) {
        throw new Violation(
          `${prefix} (${kind}, strong) although a caller had already observed index ${minApplied}`
        )
      }
    }
    own.raise(group, now, applied)
    this.#global.raise(group, now, applied)
  }

  #historyOf(session: string): AppliedHistory {
    return this.#sessions.getOrInsertComputed(session, () => new AppliedHistory())
  }
}
