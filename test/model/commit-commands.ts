import {
  announceDecision,
  type Coordinator,
  FIRST,
  firstOf,
  type Group,
  NO_ANSWER,
  NO_RECORD,
  nameOf,
  notifyClient,
  OTHERWISE,
  type Outcome,
  type Rules,
  resultFor,
  returnStoredOutcome,
  type Scenario,
  SECOND,
  type State,
  send,
  withGroup,
  withPhase,
  withRecord,
  withReply
} from './commit-state.ts'

export type Answer = Outcome | 'absent' | 'gone'

/** An injected reason to refuse a command: a failed check, or a full session table. */
export type Fault = 'none' | 'check-fails' | 'full'

/** Applies the commands of the commit protocol to the groups. */
export class GroupCommands {
  readonly #rules: Rules
  /** Whether both requests carry the same idempotency key. */
  readonly #isIdempotent: boolean
  readonly #isIdle: boolean

  constructor(rules: Rules, scenario: Scenario) {
    this.#rules = rules
    this.#isIdempotent = scenario.repeat === true
    this.#isIdle = scenario.idleAnchor === true
  }

  /** CREATE writes the record and prepares the anchor's part in one log entry. */
  create(state: State, c: number, fault: Fault): State {
    const name = nameOf(c)
    const record = state.records[name]?.state
    // As for any command, the acknowledgement is checked before the stored result.
    if (this.#isAcked(state, 0, name)) return this.#refuse(state, c)
    const known = record === 'C' || record === 'A' ? record : memoOf(state, 0, name)
    if (known !== '-')
      return this.#isPreparing(state, c) ? announceDecision(state, c, known) : state
    if (record === 'P') {
      const isMine = state.records[name]?.term === c || !this.#rules.termCas
      return withReply(state, c, 0, isMine ? 'o' : 'r')
    }
    if (this.#isOld(state, 0, c) || fault === 'full') return this.#refuse(state, c)
    const byKey = this.#isIdempotent ? this.#refuseByKey(state, c) : undefined
    if (byKey !== undefined) return byKey
    const afterAck = this.#acknowledge(state, 0, name)
    if (fault === 'check-fails' || afterAck.groups[0]?.part !== -1) {
      const { createRefusedIsAborted } = this.#rules
      const aborted = createRefusedIsAborted ? storeMemo(afterAck, 0, name, 'A') : afterAck
      return this.#isPreparing(aborted, c) ? announceDecision(aborted, c, 'A') : aborted
    }
    const withPart = this.#isIdle ? afterAck : withGroup(afterAck, 0, { part: name })
    return withReply(withRecord(withPart, name, { state: 'P', term: c }), c, 0, 'o')
  }

  /** DECIDE checks the anchor's part and commits it in one log entry, without a pending record. */
  decide(state: State, c: number, fault: Fault): State {
    const name = nameOf(c)
    const announce = (next: State, outcome: Outcome): State =>
      this.#isPreparing(next, c) ? announceDecision(next, c, outcome) : next
    if (this.#isAcked(state, 0, name)) return this.#refuse(state, c)
    const record = state.records[name]?.state
    const known = record === 'C' || record === 'A' ? record : memoOf(state, 0, name)
    if (known !== '-') return announce(state, known)
    if (record === 'P' || this.#isOld(state, 0, c) || fault === 'full')
      return this.#refuse(state, c)
    const afterAck = this.#acknowledge(state, 0, name)
    if (fault === 'check-fails' || afterAck.groups[0]?.part !== -1) {
      const { createRefusedIsAborted } = this.#rules
      return announce(createRefusedIsAborted ? storeMemo(afterAck, 0, name, 'A') : afterAck, 'A')
    }
    const committed = this.#end(withGroup(afterAck, 0, { part: name }), name, 'C', fault)
    const { decideLeavesRecord } = this.#rules
    return announce(decideLeavesRecord ? committed : withRecord(committed, name, NO_RECORD), 'C')
  }

  /** Runs all parts in one entry of a shared log. It leaves no record and sends no RESOLVE. */
  transact(state: State, c: number, fault: Fault): State {
    const name = nameOf(c)
    const reply = (next: State, outcome: Outcome | 'K' | 'E'): State =>
      next.coordinators[c]?.phase === 'o'
        ? notifyClient(withPhase(next, c, '.'), name, outcome)
        : next
    const hasBegun =
      state.records[name]?.state !== '-' || state.groups.some(({ part }) => part === name)
    if (hasBegun && this.#rules.oneEntryYields) return state
    let next = state
    for (const at of state.groups.keys()) {
      if (this.#isAcked(next, at, name)) return next
      const memo = memoOf(next, at, name)
      if (memo !== '-') return at === 0 ? reply(next, memo) : next
      if (this.#isOld(next, at, c) || (fault === 'full' && at > 0)) return next
      next = this.#acknowledge(next, at, name)
    }
    const aborted = storeMemo(next, 0, name, 'A')
    if (this.#isIdempotent && next.storedOutcome !== NO_ANSWER)
      return reply(aborted, resultFor(next.storedOutcome, name))
    const isKeyRefused =
      this.#isIdempotent && (next.late || next.records.some((record) => record.state === 'P'))
    if (isKeyRefused || fault === 'check-fails' || next.groups.some(({ part }) => part >= 0))
      return reply(aborted, 'A')
    for (const [at, { applied }] of state.groups.entries()) {
      next = withGroup(next, at, {
        applied: applied.with(name, Math.min(2, (applied[name] ?? 0) + 1))
      })
      if (at === 0 || this.#rules.oneEntryMemos) next = storeMemo(next, at, name, 'C')
    }
    return reply(this.#isIdempotent ? { ...next, storedOutcome: name } : next, 'C')
  }

  /** Whether an anchor with neither a record nor a memo reports the transaction as pending. */
  isCoordinating(state: State, name: number): boolean {
    return state.coordinators.some(({ phase }, c) => {
      if (nameOf(c) !== name || phase === 'i' || phase === 'o' || phase === '.') return false
      const mayHaveForgotten = this.#isAcked(state, 0, name) || this.#isOld(state, 0, c)
      return !(mayHaveForgotten && this.#rules.pendingFence)
    })
  }

  /** Refuses CREATE if its idempotency key has an outcome, is in use or has expired. */
  #refuseByKey(state: State, c: number): State | undefined {
    const name = nameOf(c)
    const { checksStoredOutcome, checksInProgress, lateRefused, keyRefusedIsAborted } = this.#rules
    const isKnown = state.storedOutcome !== NO_ANSWER && checksStoredOutcome
    const isBlocked = checksInProgress && state.records.some((record) => record.state === 'P')
    const isLate = state.late && lateRefused
    if (!isKnown && !isBlocked && !isLate) return undefined
    const next = keyRefusedIsAborted ? storeMemo(state, 0, name, 'A') : state
    if (!this.#isPreparing(next, c)) return next
    return isKnown
      ? returnStoredOutcome(next, c, next.storedOutcome)
      : announceDecision(next, c, 'A')
  }

  /** The client saw a condition fail. That becomes the key's outcome unless one is stored. */
  otherwise(state: State, name: number): State | undefined {
    const { otherwiseChecksKey, otherwiseIsStored } = this.#rules
    const respond = (next: State): State => ({
      ...next,
      results: next.results.with(name, resultFor(next.storedOutcome, name))
    })
    if (!otherwiseIsStored) return { ...state, results: state.results.with(name, 'E') }
    if (otherwiseChecksKey) {
      if (state.storedOutcome !== NO_ANSWER) return respond(state)
      if (state.late || state.records.some((record) => record.state === 'P')) return undefined
    }
    return respond({ ...state, storedOutcome: OTHERWISE })
  }

  prepare(state: State, c: number, at: number, fault: Fault): State {
    const name = nameOf(c)
    if (this.#isAcked(state, at, name)) return withReply(state, c, at, 'r')
    const memo = memoOf(state, at, name)
    if (memo !== '-') return withReply(state, c, at, memo === 'C' ? 'o' : 'r')
    if (state.groups[at]?.part === name) return withReply(state, c, at, 'o')
    if (this.#isOld(state, at, c) || fault === 'full') return withReply(state, c, at, 'r')
    const afterAck = this.#acknowledge(state, at, name)
    if (fault === 'check-fails' || afterAck.groups[at]?.part !== -1) {
      const { refusalMemo } = this.#rules
      return withReply(refusalMemo ? storeMemo(afterAck, at, name, 'A') : afterAck, c, at, 'r')
    }
    return withReply(withGroup(afterAck, at, { part: name }), c, at, 'o')
  }

  commit(state: State, c: number, fault: Fault): State {
    const name = nameOf(c)
    const record = state.records[name] ?? NO_RECORD
    const isSameTerm = record.term === c || !this.#rules.termCas
    const canCommit = this.#rules.commitIsCas
      ? record.state === 'P' && isSameTerm
      : record.state !== 'C'
    const isWaiting = state.coordinators[c]?.phase === 'c'
    if (canCommit) {
      const shouldStore = this.#isIdempotent && this.#rules.answerWithCommit && !state.late
      const committed = this.#end(
        shouldStore ? { ...state, storedOutcome: name } : state,
        name,
        'C',
        fault
      )
      return isWaiting ? announceDecision(committed, c, 'C') : committed
    }
    if (!isWaiting) return state
    const known = record.state === 'C' || record.state === 'A' ? record.state : undefined
    const answer = known ?? memoOf(state, 0, name)
    if (answer === 'C' || answer === 'A') return announceDecision(state, c, answer)
    return notifyClient(withPhase(state, c, '.'), name, 'U')
  }

  /** ABORT by a coordinator. */
  abort(state: State, c: number, fault: Fault): State {
    const name = nameOf(c)
    const { knownEras } = state.coordinators[c] as Coordinator
    const { next, answer } = this.query(state, name, knownEras[0] ?? 0, fault)
    if (next.coordinators[c]?.phase !== 'a' || answer === 'absent') return next
    if (answer !== 'gone') return announceDecision(next, c, answer)
    const ended = notifyClient(withPhase(next, c, '.'), name, 'U')
    return this.#rules.goneAborts ? send(ended, `resolve ${name} A`) : ended
  }

  /** A request blocked by an intent sends ABORT to the anchor, then RESOLVE with the result. */
  recover(state: State, name: number, fault: Fault): State {
    const knownApplied = state.coordinators[firstOf(name)]?.knownEras[0] ?? 0
    const { next, answer } = this.query(state, name, knownApplied, fault)
    const outcome = this.outcomeOf(answer)
    return outcome === undefined ? next : send(next, `resolve ${name} ${outcome}`)
  }

  /** ABORT: aborts a pending or unknown transaction, and returns its status. */
  query(
    state: State,
    name: number,
    knownApplied: number,
    fault: Fault
  ): { readonly next: State; readonly answer: Answer } {
    const record = state.records[name]?.state
    if (record === 'P') return { next: this.#end(state, name, 'A', fault), answer: 'A' }
    if (record === 'C' || record === 'A') return { next: state, answer: record }
    const memo = memoOf(state, 0, name)
    if (memo !== '-') return { next: state, answer: memo }
    if (this.#isAcked(state, 0, name)) return { next: state, answer: 'gone' }
    const isOld = (state.groups[0]?.era ?? 0) > knownApplied
    if (isOld && this.#rules.tombstoneFence) return { next: state, answer: 'gone' }
    if (!this.#rules.tombstone) return { next: state, answer: 'absent' }
    if (fault === 'full') {
      return { next: state, answer: this.#rules.fullIsNoAnswer ? 'absent' : 'A' }
    }
    return { next: storeMemo(state, 0, name, 'A'), answer: 'A' }
  }

  /** Returns the outcome to which a part may be resolved after this answer, if any. */
  outcomeOf(answer: Answer): Outcome | undefined {
    if (answer === 'C' || answer === 'A') return answer
    return answer === 'gone' && this.#rules.goneAborts ? 'A' : undefined
  }

  /** `message` holds the transaction name and the outcome. */
  resolve(state: State, at: number, message: readonly [number, Outcome], fault: Fault): State {
    const [name, outcome] = message
    const { part, applied, resolved } = state.groups[at] as Group
    const done = { resolved: resolved.with(name, true) }
    const isIdle = this.#isIdle && at === 0
    const isMine = isIdle ? !resolved[name] : this.#rules.namesDiffer ? part === name : part >= 0
    const shouldApply = isMine && outcome === 'C'
    const appliedName = isIdle ? name : part
    const count = shouldApply ? Math.min(2, (applied[appliedName] ?? 0) + 1) : 0
    const next = withGroup(state, at, {
      ...done,
      part: isMine ? -1 : part,
      applied: shouldApply ? applied.with(appliedName, count) : applied
    })
    const shouldStore = isMine
      ? fault !== 'full' || this.#rules.memoSlotReserved
      : fault !== 'full' && this.#rules.earlyMemo
    return shouldStore && this.#rules.memo && !this.#isAcked(next, at, name)
      ? storeMemo(next, at, name, outcome)
      : next
  }

  /** Decides the record and resolves the anchor's part in the same step. */
  #end(state: State, name: number, outcome: Outcome, fault: Fault): State {
    const term = state.records[name]?.term ?? -1
    return this.resolve(
      withRecord(state, name, { state: outcome, term }),
      0,
      [name, outcome],
      fault
    )
  }

  /** The session rules refuse CREATE. This says nothing about the transaction's outcome. */
  #refuse(state: State, c: number): State {
    if (this.#rules.resolveDecided || !this.#isPreparing(state, c))
      return withReply(state, c, 0, 'r')
    const name = nameOf(c)
    return send(notifyClient(withPhase(state, c, '.'), name, 'U'), `resolve ${name} A`)
  }

  #isPreparing(state: State, c: number): boolean {
    return state.coordinators[c]?.phase === 'p'
  }

  /** The second request acknowledges the first if both belong to the same session. */
  #acknowledge(state: State, at: number, name: number): State {
    return name === SECOND && !this.#isIdempotent ? acknowledge(state, at, [FIRST]) : state
  }

  #isAcked(state: State, at: number, name: number): boolean {
    return this.#rules.ackFence && state.groups[at]?.acked[name] === true
  }

  #isOld(state: State, at: number, c: number): boolean {
    const knownApplied = state.coordinators[c]?.knownEras[at] ?? 0
    return this.#rules.knownAppliedFence && (state.groups[at]?.era ?? 0) > knownApplied
  }
}

export function acknowledge(state: State, at: number, names: readonly number[]): State {
  const { acked, memos } = state.groups[at] as Group
  if (names.every((name) => acked[name])) return state
  return withGroup(state, at, {
    acked: acked.map((was, name) => was || names.includes(name)),
    memos: memos.map((memo, name) => (names.includes(name) ? '-' : memo))
  })
}

function memoOf(state: State, at: number, name: number): Outcome | '-' {
  return state.groups[at]?.memos[name] ?? '-'
}

/** Never overwrites an existing memo. */
function storeMemo(state: State, at: number, name: number, outcome: Outcome): State {
  const { memos } = state.groups[at] as Group
  return memos[name] === '-' ? withGroup(state, at, { memos: memos.with(name, outcome) }) : state
}
