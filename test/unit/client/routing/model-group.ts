import { utf8Text } from '../../../../src/base/protocol/bytes.ts'
import type { Command } from '../../../../src/base/protocol/commands/command.ts'
import type { KeyResult, Result, Vote } from '../../../../src/base/protocol/commands/result.ts'
import type { Check, Part } from '../../../../src/base/protocol/commit/transaction.ts'
import type { NodeId } from '../../../../src/base/protocol/ids.ts'
import type { DataOperation } from '../../../../src/base/protocol/keys/operation.ts'

const WINDOW = 1_000_000

type Numbers = Pick<Command, 'session' | 'seq' | 'ackedUpTo' | 'knownApplied'>
type Rejection = 'session_expired' | 'stale_request'

interface SessionState {
  ackedUpTo: number
  readonly results: Map<number, Result>
}

/**
 * A model of one group: applies commands serially, deduplicates them by session, and commits
 * transactions in one step.
 */
export class ModelGroup {
  applied = 1
  counter = 0
  leader: NodeId
  readonly sessions = new Map<string, SessionState>()
  readonly records = new Map<string, { value: Uint8Array; revision: number }>()
  /** How often the put of each value was applied. */
  readonly applications = new Map<string, number>()
  readonly #groups: readonly ModelGroup[]

  /** `groups` is indexed by group id and includes this group. */
  constructor(leader: NodeId, groups: readonly ModelGroup[]) {
    this.leader = leader
    this.#groups = groups
  }

  rejection(command: Numbers): Rejection | undefined {
    const session = this.sessions.get(command.session)
    if (session === undefined) {
      return this.applied - command.knownApplied <= WINDOW ? undefined : 'session_expired'
    }
    return command.seq <= session.ackedUpTo ? 'stale_request' : undefined
  }

  apply(command: Command): Result | Rejection {
    const { operation } = command
    if (operation.type !== 'transact') return this.#deduplicate(command, () => this.#run(operation))
    return this.#deduplicate(command, () => this.#transact(command, operation.parts))
  }

  /** Advances beyond the index window, which expires all sessions. */
  age(): void {
    this.applied += 2 * WINDOW
    this.sessions.clear()
  }

  #deduplicate(numbers: Numbers, run: () => Result): Result | Rejection {
    this.applied++
    const rejection = this.rejection(numbers)
    if (rejection !== undefined) return rejection
    const session = this.sessions.get(numbers.session) ?? { ackedUpTo: 0, results: new Map() }
    this.sessions.set(numbers.session, session)
    session.ackedUpTo = Math.max(session.ackedUpTo, numbers.ackedUpTo)
    for (const seq of session.results.keys()) {
      if (seq <= session.ackedUpTo) session.results.delete(seq)
    }
    const known = session.results.get(numbers.seq)
    if (known !== undefined) return known
    const result = run()
    session.results.set(numbers.seq, result)
    return result
  }

  #transact(numbers: Numbers, parts: readonly Part[]): Result {
    const at = ({ group }: Part): ModelGroup => this.#groups[group] as ModelGroup
    for (const part of parts) {
      const isRefused =
        at(part) !== this && at(part).rejection({ ...numbers, ...part }) !== undefined
      if (isRefused) return { type: 'aborted', why: 'ended' }
      if (!part.checks.every((check) => check.type !== 'range' && at(part).#holds(check))) {
        return { type: 'aborted', why: 'moved' }
      }
    }
    return { type: 'transacted', votes: parts.map((part) => at(part).#take(numbers, part, this)) }
  }

  #take(numbers: Numbers, part: Part, anchor: ModelGroup): Vote {
    const { group, writes } = part
    const results = (): readonly KeyResult[] => writes.map((write) => this.#run(write))
    if (this === anchor) return { group, applied: this.applied, results: results() }
    let vote: Vote | undefined
    this.#deduplicate({ ...numbers, knownApplied: part.knownApplied }, () => {
      vote = { group, applied: this.applied, results: results() }
      return { type: 'prepared', vote }
    })
    if (vote === undefined) throw new Error('a part was prepared twice')
    return vote
  }

  #holds(check: Check): boolean {
    const revision = this.records.get(utf8Text(check.key) ?? '')?.revision ?? 0
    if (check.type === 'revision') return revision === check.revision
    if (check.type === 'exists') return revision > 0 === check.exists
    throw new Error('the model does not support value checks')
  }

  #run(operation: DataOperation | Command['operation']): KeyResult {
    if (operation.type !== 'put') return { type: 'refused', reason: 'the model supports only put' }
    const text = utf8Text(operation.value) ?? ''
    this.applications.set(text, (this.applications.get(text) ?? 0) + 1)
    const revision = ++this.counter
    const key = utf8Text(operation.key) ?? ''
    this.records.set(key, { value: operation.value.slice(), revision })
    return { type: 'written', revision }
  }
}
