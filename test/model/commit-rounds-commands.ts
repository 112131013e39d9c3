import type { Chain, Participant, Round } from './commit-rounds-plan.ts'
import {
  type Attempt,
  admits,
  changed,
  committedValue,
  type Outcome,
  OWN_ID,
  partitionOf,
  type Rules,
  replaced,
  resolveIntent,
  resultOf,
  type Scenario,
  type Slot,
  type State,
  sharesLog,
  transactionOf,
  union,
  withPartition,
  withResult
} from './commit-rounds-state.ts'

export const attemptOf = (state: State, { id }: Chain): Attempt => state.chains[id] as Attempt

export function withChain(state: State, chain: Chain, change: Partial<Attempt>): State {
  const attempt = changed(attemptOf(state, chain), change)
  return changed(state, { chains: replaced(state.chains, chain.id, attempt) })
}

export const sendResolve = (state: State, chain: Chain, outcome: Outcome): State =>
  withChain(state, chain, { sent: union(attemptOf(state, chain).sent, [outcome]) })

/** The coordinator is done with the chain, and sends its outcome. */
export const endChain = (state: State, chain: Chain, outcome: Outcome): State =>
  withChain(sendResolve(state, chain, outcome), chain, { votes: undefined, scanned: undefined })

/** Applies the commands of rounds to the partitions. */
export class RoundCommands {
  readonly #rules: Rules
  readonly #scenario: Scenario

  constructor(rules: Rules, scenario: Scenario) {
    this.#rules = rules
    this.#scenario = scenario
  }

  /** PREPARE-ROUND. A lost reply needs no step: the coordinator may leave out any chain. */
  prepare(state: State, round: Round, { target, partitions }: Participant): State {
    const { prepares } = partitionOf(state, target)
    const slot = prepares[round.id] as Slot
    const isCopy = slot === 'done' && this.#rules.preparesOnce
    if (isCopy ? this.#rules.copyIsNoVote : slot !== 'done' && !admits(this.#rules, slot))
      return state
    let next = withPartition(state, target, { prepares: replaced(prepares, round.id, 'done') })
    for (const chain of round.chains) {
      const own = chain.prepared.filter((at) => partitions.includes(at))
      const present = own.filter((at) => this.#sharesLog(state, at, target))
      if (isCopy) next = vote(next, chain, own)
      else if (present.length < own.length && this.#rules.prepareChecksLog) continue
      else if (present.some((at) => this.#isHeld(next, at))) continue
      else if (present.some((at) => this.#beyondStock(next, chain, at).length > 0))
        next = this.#refuse(next, chain, present)
      else next = vote(this.#storeParts(next, chain, present), chain, own)
    }
    return next
  }

  /** DECIDE-ROUND. The coordinator learns the result, and aborts all the round's other chains. */
  decide(state: State, round: Round, listed: readonly Chain[]): State {
    const slot = state.decisions[round.id] as Slot
    const isAdmitted =
      admits(this.#rules, slot) || (slot === 'evicted' && !this.#rules.sameKnownApplied)
    let next = isAdmitted ? { ...state, decisions: state.decisions.with(round.id, 'done') } : state
    for (const chain of round.chains) {
      const members = isAdmitted && listed.includes(chain) ? this.#committable(next, chain) : []
      if (members.length === 0) next = endChain(next, chain, 'aborted')
      else next = endChain(this.#commit(next, chain, members), chain, 'committed')
    }
    return next
  }

  /** RESOLVE-ROUND, for one of the chains that it lists. */
  resolve(state: State, chain: Chain, outcome: Outcome, participant: Participant): State {
    let next = state
    for (const at of participant.partitions) {
      const isPresent = this.#sharesLog(state, at, participant.target)
      const owner = partitionOf(next, at).intent?.owner
      const isOwner = this.#rules.freshIds ? owner === chain.id : owner !== OWN_ID
      if (isPresent && isOwner) next = resolveIntent(next, at, outcome)
      const { unresolved } = attemptOf(next, chain)
      const isConfirmed = outcome === 'committed' && (isPresent || !this.#rules.resolveChecksLog)
      if (isConfirmed && unresolved.includes(at))
        next = withChain(next, chain, { unresolved: unresolved.filter((other) => other !== at) })
    }
    return next
  }

  forget(state: State, { chains }: Round): State {
    const recorded = chains.filter((chain) => attemptOf(state, chain).stored === 'record')
    const isResolved = recorded.every((chain) => attemptOf(state, chain).unresolved.length === 0)
    if (!isResolved && this.#rules.forgetsLast) return state
    return recorded.reduce(
      (next, chain) => withChain(next, chain, { stored: '-', unresolved: [] }),
      state
    )
  }

  /** What the replicated state of the round's anchor says about a chain. */
  status(state: State, round: Round, chain: Chain): Outcome | 'gone' | 'undecided' {
    const { recordListsChains, goneIfDecided, goneIfAcknowledged, goneIfEvicted } = this.#rules
    const candidates = recordListsChains ? [chain] : round.chains
    if (candidates.some((one) => attemptOf(state, one).stored === 'record')) return 'committed'
    if (attemptOf(state, chain).stored === 'abort') return 'aborted'
    const slot = state.decisions[round.id]
    const isGone =
      (slot === 'done' && goneIfDecided) ||
      (slot === 'acknowledged' && goneIfAcknowledged) ||
      (slot === 'evicted' && goneIfEvicted)
    return isGone ? 'gone' : 'undecided'
  }

  /** The outcome to which a participant resolves its part after an ABORT, if any. */
  outcomeOfAbort(state: State, round: Round, chain: Chain): Outcome | undefined {
    const status = this.status(state, round, chain)
    if (status === 'gone' && !this.#rules.goneAborts) return undefined
    return status === 'committed' ? status : 'aborted'
  }

  /** ABORT, after which the participant sends the answer to itself as a RESOLVE. */
  abort(state: State, round: Round, chain: Chain): State {
    const outcome = this.outcomeOfAbort(state, round, chain)
    if (outcome === undefined) return state
    const stores = this.status(state, round, chain) === 'undecided' && this.#rules.storesAborts
    const next = stores ? withChain(state, chain, { stored: 'abort' }) : state
    return sendResolve(next, chain, outcome)
  }

  #storeParts(state: State, { id, members }: Chain, partitions: readonly number[]): State {
    return partitions.reduce((next, at) => {
      const intent = { owner: id, next: this.#evaluate(next, members, at) }
      const refusesVersion6 = this.#refusesVersion6(next, at, this.#rules.prepareEndsVersion6)
      return withPartition(next, at, { intent, refusesVersion6 })
    }, state)
  }

  #refuse(state: State, chain: Chain, partitions: readonly number[]): State {
    const refused = partitions
      .filter((at) => !this.#rules.repeatsTentative || this.#stockLeft(state, at) <= 0)
      .flatMap((at) => this.#beyondStock(state, chain, at))
    return changed(state, { soldOut: union(state.soldOut, refused) })
  }

  /** The members that DECIDE-ROUND commits. */
  #committable(state: State, chain: Chain): readonly number[] {
    const { members, local } = chain
    const { checksAborts, decideChecksLog, wholeChains } = this.#rules
    if (checksAborts && attemptOf(state, chain).stored === 'abort') return []
    const needed = [...local, ...members.map((id) => transactionOf(this.#scenario, id).anchor)]
    if (decideChecksLog && needed.some((at) => !this.#sharesLog(state, at, chain.anchor))) return []
    if (local.some((at) => this.#isHeld(state, at))) return []
    const passed = members.filter((id, i) => this.#mayCommit(state, id, members.slice(0, i)))
    return wholeChains && passed.length < members.length ? [] : passed
  }

  #mayCommit(state: State, id: number, earlier: readonly number[]): boolean {
    const rules = this.#rules
    const { anchor, predecessor, hasKey } = transactionOf(this.#scenario, id)
    const isPending = state.version6.stored === 'pending'
    if (rules.checksResults && !admits(rules, resultOf(state, anchor, id))) return false
    if (rules.checksEarlierIds && earlier.includes(id)) return false
    if (rules.checksPendingRecord && isPending && id === 0) return false
    const isInOrder =
      predecessor === undefined ||
      earlier.includes(predecessor) ||
      resultOf(state, anchor, predecessor) === 'committed'
    if (rules.checksPredecessors && !isInOrder) return false
    if (!hasKey) return true
    const sharesKey = (other: number): boolean =>
      transactionOf(this.#scenario, other).hasKey === true
    if (rules.checksKey && state.keyHasResult) return false
    if (rules.checksPendingKey && isPending && sharesKey(0)) return false
    return !(rules.checksEarlierKeys && earlier.some(sharesKey))
  }

  #commit(state: State, chain: Chain, members: readonly number[]): State {
    const { scanned } = attemptOf(state, chain)
    const hasPhantom =
      chain.hasScanned && scanned !== committedValue(this.#scenario, state, chain.anchor)
    let next = changed(state, {
      commits: [...state.commits, ...members],
      hasPhantom: state.hasPhantom || hasPhantom
    })
    for (const at of chain.local.filter((one) => this.#sharesLog(state, one, chain.anchor))) {
      const refusesVersion6 = this.#refusesVersion6(next, at, this.#rules.decideEndsVersion6)
      next = withPartition(next, at, { value: this.#evaluate(next, members, at), refusesVersion6 })
    }
    for (const id of members) {
      const { anchor, hasKey } = transactionOf(this.#scenario, id)
      if (this.#rules.storesResults) next = withResult(next, anchor, id, 'committed')
      if (this.#rules.storesKey && hasKey) next = { ...next, keyHasResult: true }
    }
    return withChain(next, chain, { stored: 'record', unresolved: chain.prepared })
  }

  #evaluate(state: State, members: readonly number[], at: number): string {
    const writers = this.#writers(members, at)
    const effective = this.#rules.seesEarlierWrites ? writers : writers.slice(-1)
    return partitionOf(state, at).value + effective.join('')
  }

  #writers(members: readonly number[], at: number): readonly number[] {
    return members.filter((id) => transactionOf(this.#scenario, id).writes.includes(at))
  }

  #beyondStock(state: State, { members }: Chain, at: number): readonly number[] {
    return this.#writers(members, at).slice(Math.max(0, this.#stockLeft(state, at)))
  }

  #stockLeft(state: State, at: number): number {
    return (this.#scenario.stock ?? Infinity) - partitionOf(state, at).value.length
  }

  /** Without a leader of version 6, the flag would only multiply the states. */
  #refusesVersion6(state: State, at: number, sets: boolean): boolean {
    return partitionOf(state, at).refusesVersion6 || (sets && this.#scenario.version6 !== undefined)
  }

  #isHeld(state: State, at: number): boolean {
    return this.#rules.respectsIntents && partitionOf(state, at).intent !== undefined
  }

  #sharesLog({ layout }: State, a: number, b: number): boolean {
    return sharesLog(this.#scenario, layout, a, b)
  }
}

function vote(state: State, chain: Chain, partitions: readonly number[]): State {
  const { votes } = attemptOf(state, chain)
  return votes === undefined ? state : withChain(state, chain, { votes: union(votes, partitions) })
}
