import {
  type Attempt,
  admits,
  changed,
  isLost,
  type Outcome,
  OWN_ID,
  partitionOf,
  type Rules,
  replaced,
  resolveIntent,
  resultOf,
  type Scenario,
  type State,
  sharesLog,
  type To,
  type Transaction,
  transactionOf,
  union,
  withPartition,
  withResult
} from './commit-rounds-state.ts'

const withAttempt = (state: State, change: Partial<Attempt>): State =>
  changed(state, { version6: changed(state.version6, change) })

const sendResolve = (state: State, outcome: Outcome): State =>
  withAttempt(state, { sent: union(state.version6.sent, [outcome]) })

/**
 * The commands that run under a transaction's own id: DECLINE, the commit in one entry, and the two
 * phases of version 6. Only transaction 0 uses the latter, as a leftover of an old log.
 */
export class OwnIdCommands {
  readonly #rules: Rules
  readonly #scenario: Scenario
  readonly #first: Transaction
  /** The partitions that get a PREPARE of version 6, even if they are in the anchor's log. */
  readonly #others: readonly number[]

  constructor(rules: Rules, scenario: Scenario) {
    this.#rules = rules
    this.#scenario = scenario
    this.#first = transactionOf(scenario, 0)
    this.#others = this.#first.writes.filter((at) => at !== this.#first.anchor)
  }

  steps(state: State, to: To): void {
    const { transactions, hasOneEntry, version6 } = this.#scenario
    for (const id of transactions.keys()) {
      to(`decline ${id}`, this.#decline(state, id))
      if (hasOneEntry) to(`one entry ${id}`, this.#commitInOneEntry(state, id))
    }
    if (version6 === undefined) return
    if (version6 === 'create') to('version 6: create', this.#create(state))
    for (const at of this.#others) {
      to(`version 6: prepare at ${at}`, this.#prepare(state, at))
      for (const outcome of state.version6.sent)
        to(`version 6: resolve as ${outcome} at ${at}`, this.#resolve(state, at, outcome))
    }
    if (state.version6.votes?.length === this.#others.length) {
      if (version6 === 'create') to('version 6: commit', this.#commit(state))
      else to('version 6: decide', this.#decide(state))
    }
    to('version 6: abort', this.#abort(state))
    if (state.version6.stored === 'record' && state.version6.unresolved.length === 0)
      to('version 6: forget', withAttempt(state, { stored: '-' }))
  }

  /** The outcome to which a part of version 6 is resolved after an ABORT. */
  outcomeOfAbort(state: State): Outcome {
    const { stored } = state.version6
    if (stored !== '-') return stored === 'record' ? 'committed' : 'aborted'
    return resultOf(state, this.#first.anchor, 0) === 'committed' ? 'committed' : 'aborted'
  }

  /** Whether a part or a record of version 6 keeps the transaction's session from eviction. */
  isPinned(state: State, at: number, id: number): boolean {
    if (id !== 0) return false
    if (at === this.#first.anchor && state.version6.stored !== '-') return true
    return partitionOf(state, at).intent?.owner === OWN_ID
  }

  /** A leader may give up on a member at any time, while other rounds still contain it. */
  #decline(state: State, id: number): State {
    const { anchor, hasKey } = transactionOf(this.#scenario, id)
    if (!this.#mayRun(state, id)) return state
    const next = this.#rules.logsFailures ? withResult(state, anchor, id, 'aborted') : state
    if (hasKey && state.keyHasResult && this.#rules.declineClaimsKey) return next
    const answer = state.soldOut.includes(id) ? 'sold out' : 'aborted'
    return changed(next, { answers: replaced(next.answers, id, answer) })
  }

  /** An entry that aborts the transaction has the effect of DECLINE, and needs no step. */
  #commitInOneEntry(state: State, id: number): State {
    const { anchor, writes } = transactionOf(this.#scenario, id)
    const mayWrite = (at: number): boolean =>
      sharesLog(this.#scenario, state.layout, at, anchor) &&
      admits(this.#rules, resultOf(state, at, id)) &&
      partitionOf(state, at).intent === undefined
    if (!this.#mayCommit(state, id) || !writes.every(mayWrite)) return state
    let next = this.#storeCommit(state, id)
    for (const at of writes) {
      next = withPartition(next, at, { value: partitionOf(next, at).value + id })
      if (this.#rules.oneEntryMemos) next = withResult(next, at, id, 'committed')
    }
    return next
  }

  #create(state: State): State {
    const next = this.#prepareAnchor(state)
    return next === undefined ? state : withAttempt(next, { stored: 'pending' })
  }

  #decide(state: State): State {
    const next = this.#prepareAnchor(state)
    return next === undefined ? state : this.#commit(withAttempt(next, { stored: 'pending' }))
  }

  #prepareAnchor(state: State): State | undefined {
    const { anchor, writes } = this.#first
    if (!this.#mayCommit(state, 0)) return undefined
    return writes.includes(anchor) ? storePart(state, anchor) : state
  }

  #prepare(state: State, at: number): State {
    if (partitionOf(state, at).refusesVersion6) return state
    if (!admits(this.#rules, resultOf(state, at, 0))) return state
    const next = storePart(state, at)
    if (next === undefined) return state
    return withAttempt(next, { votes: union(state.version6.votes ?? [], [at]) })
  }

  #commit(state: State): State {
    if (state.version6.stored !== 'pending') return state
    const next = this.#resolve(this.#storeCommit(state, 0), this.#first.anchor, 'committed')
    const recorded = withAttempt(next, { stored: 'record', unresolved: this.#others })
    return sendResolve(recorded, 'committed')
  }

  /** ABORT by the coordinator, which tells its client, or by a participant. */
  #abort(state: State): State {
    const { anchor } = this.#first
    const outcome = this.outcomeOfAbort(state)
    const next = sendResolve(state, outcome)
    const isPending = state.version6.stored === 'pending'
    if (outcome === 'committed' || (!isPending && isLost(resultOf(state, anchor, 0)))) return next
    const aborted = withAttempt(this.#resolve(next, anchor, 'aborted'), { stored: '-' })
    return changed(aborted, { answers: replaced(aborted.answers, 0, 'aborted') })
  }

  #resolve(state: State, at: number, outcome: Outcome): State {
    const isOwner = partitionOf(state, at).intent?.owner === OWN_ID
    const next = withResult(isOwner ? resolveIntent(state, at, outcome) : state, at, 0, outcome)
    const { unresolved } = next.version6
    if (outcome === 'aborted' || !unresolved.includes(at)) return next
    return withAttempt(next, { unresolved: unresolved.filter((other) => other !== at) })
  }

  #storeCommit(state: State, id: number): State {
    const { anchor, hasKey = false } = transactionOf(this.#scenario, id)
    return {
      ...withResult(state, anchor, id, 'committed'),
      commits: [...state.commits, id],
      keyHasResult: state.keyHasResult || hasKey
    }
  }

  #mayRun(state: State, id: number): boolean {
    const { anchor } = transactionOf(this.#scenario, id)
    const hasRecord = id === 0 && state.version6.stored !== '-'
    return !hasRecord && admits(this.#rules, resultOf(state, anchor, id))
  }

  #mayCommit(state: State, id: number): boolean {
    const { anchor, hasKey, predecessor } = transactionOf(this.#scenario, id)
    const isKeyPending = this.#first.hasKey && state.version6.stored === 'pending'
    if (!this.#mayRun(state, id) || (hasKey && (state.keyHasResult || isKeyPending))) return false
    return predecessor === undefined || resultOf(state, anchor, predecessor) === 'committed'
  }
}

/** Returns undefined if the key is held. */
function storePart(state: State, at: number): State | undefined {
  const { intent, value } = partitionOf(state, at)
  if (intent !== undefined) return undefined
  return withPartition(state, at, { intent: { owner: OWN_ID, next: `${value}0` } })
}
