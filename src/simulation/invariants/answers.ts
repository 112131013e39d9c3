import type { GroupId } from '../../protocol/ids.ts'
import type { Consistency } from '../../protocol/request.ts'
import type { Index } from '../../raft/types.ts'
import { Violation } from '../violation.ts'
import type { CommitInvariants } from './commits.ts'

/** What a caller was told, and when it had asked. */
export interface ReturnedAnswer {
  /** Who remembers what it was told. */
  readonly session: string
  readonly kind: 'get' | 'mutate'
  /** Of a `mutate`: strong. */
  readonly consistency: Consistency
  readonly group: GroupId
  /** The state that answered. */
  readonly applied: Index
  readonly called: number
}

/** Per group, the highest index that anybody had been told of, over time. */
class AppliedHistory {
  readonly #byGroup = new Map<GroupId, [at: number, index: Index][]>()

  raise(group: GroupId, at: number, index: Index): void {
    const history = this.#byGroup.get(group)
    const last = history?.at(-1)
    if (history === undefined) this.#byGroup.set(group, [[at, index]])
    else if (last !== undefined && index > last[1]) history.push([at, index])
  }

  /** What was known before `at`. */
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
 * What callers are told stands on what is committed, and time does not run backwards for them: a
 * strong answer is no older than anything anybody was told before it was asked for, a session's no
 * older than what that session was told.
 */
export class AnswerInvariants {
  readonly #commits: CommitInvariants
  readonly #global = new AppliedHistory()
  readonly #sessions = new Map<string, AppliedHistory>()

  constructor(commits: CommitInvariants) {
    this.#commits = commits
  }

  /** A caller was answered at `now`; to be called before it can ask again. */
  onAnswer(
    { session, kind, consistency, group, applied, called }: ReturnedAnswer,
    now: number
  ): void {
    const prefix = `${session} was told of group ${group} at ${applied}`
    const committed = this.#commits.of(group).terms.last
    if (applied > committed) {
      throw new Violation(`${prefix} (${kind}, ${consistency}), and ${committed} is committed`)
    }
    const own = this.#historyOf(session)
    if (consistency !== 'eventual') {
      const minApplied = own.before(group, called)
      if (applied < minApplied)
        throw new Violation(`${prefix} (${consistency}), and before of ${minApplied}`)
    }
    if (consistency === 'strong') {
      const minApplied = this.#global.before(group, called)
      if (applied < minApplied) {
        throw new Violation(`${prefix} (${kind}, strong), and somebody before of ${minApplied}`)
      }
    }
    own.raise(group, now, applied)
    this.#global.raise(group, now, applied)
  }

  #historyOf(session: string): AppliedHistory {
    let history = this.#sessions.get(session)
    if (history === undefined) {
      history = new AppliedHistory()
      this.#sessions.set(session, history)
    }
    return history
  }
}
