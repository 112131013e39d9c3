import {
  attemptOf,
  endChain,
  RoundCommands,
  sendResolve,
  withChain
} from './commit-rounds-commands.ts'
import { OwnIdCommands } from './commit-rounds-own-id.ts'
import { type Chain, planRounds, type Round } from './commit-rounds-plan.ts'
import {
  type Attempt,
  changed,
  committedValue,
  isLost,
  type Loss,
  OWN_ID,
  type Partition,
  partitionOf,
  type Rules,
  replaced,
  resultOf,
  type Scenario,
  type State,
  type To,
  transactionOf,
  withPartition
} from './commit-rounds-state.ts'
import type { Model } from './explore.ts'

/*
 * Models the commit protocol, in which every transaction across logs is a member of a
 * chain in a round. Each log takes atomic steps: Raft is assumed to be correct.
 *
 * The rounds of a scenario run in any order and at once, as those of different leaders can. A
 * command may arrive at any time, any number of times, or never; only DECIDE-ROUND is proposed
 * once. So a crash needs no step: it is a coordinator that does nothing more, while participants
 * send ABORT and the next leader resolves the record. A session may lose a result at any time, and
 * then refuses the command.
 */

export const TWICE = 'a transaction is applied twice'
export const PARTIAL = 'a commit is partial'
export const STUCK = 'an intent is never resolved'
export const REPEATED = 'two requests with one idempotency key commit'
export const OUT_OF_ORDER = 'a transaction overtakes its predecessor'
export const PHANTOM = 'a scanned range changes before the commit'
export const WRONG_ABORT = 'a commit is reported as aborted'
export const WRONG_REFUSAL = 'a request is refused although others have not taken the stock'
export const STALE_READ = 'a read misses a commit'
export const DIRTY_READ = 'a read sees a write that is not committed'

export function roundsModel(rules: Rules, scenario: Scenario): Model<State> {
  return new RoundsModel(rules, scenario)
}

class RoundsModel implements Model<State> {
  readonly initial: State
  readonly #rules: Rules
  readonly #scenario: Scenario
  readonly #rounds: readonly Round[]
  readonly #chains: readonly Chain[]
  readonly #commands: RoundCommands
  readonly #ownId: OwnIdCommands

  constructor(rules: Rules, scenario: Scenario) {
    this.#rules = rules
    this.#scenario = scenario
    this.#rounds = planRounds(rules, scenario)
    this.#chains = this.#rounds.flatMap(({ chains }) => chains)
    this.#commands = new RoundCommands(rules, scenario)
    this.#ownId = new OwnIdCommands(rules, scenario)
    const byRound = scenario.rounds.map(() => '-' as const)
    const byTransaction = scenario.transactions.map(() => '-' as const)
    const attempt: Attempt = {
      votes: [],
      scanned: undefined,
      stored: '-',
      unresolved: [],
      sent: []
    }
    const partition: Partition = {
      value: '',
      intent: undefined,
      refusesVersion6: false,
      prepares: byRound,
      results: byTransaction
    }
    this.initial = {
      layout: 0,
      partitions: (scenario.layouts[0] ?? []).map(() => partition),
      decisions: byRound,
      chains: this.#chains.map(() => attempt),
      version6: attempt,
      keyHasResult: false,
      soldOut: [],
      answers: byTransaction,
      reader: undefined,
      commits: [],
      hasPhantom: false
    }
  }

  key(state: State): string {
    return JSON.stringify([
      state.layout,
      state.partitions.map(partitionKey),
      initials(state.decisions),
      state.chains.map(attemptKey),
      attemptKey(state.version6),
      Number(state.keyHasResult),
      state.soldOut,
      initials(state.answers),
      state.reader,
      state.commits,
      Number(state.hasPhantom)
    ])
  }

  steps(state: State, to: To): void {
    const { layouts, roundSessions, clientSessions, hasReader } = this.#scenario
    for (const round of this.#rounds) {
      for (const participant of round.participants) {
        const next = this.#commands.prepare(state, round, participant)
        to(`prepare round ${round.id} at ${participant.target}`, next)
      }
      this.#coordinate(state, round, to)
      for (const chain of round.chains) this.#finish(state, round, chain, to)
      to(`forget round ${round.id}`, this.#commands.forget(state, round))
      if (roundSessions !== undefined) this.#loseRound(state, round, roundSessions, to)
    }
    this.#ownId.steps(state, to)
    if (clientSessions !== undefined) this.#loseResults(state, clientSessions, to)
    if (state.layout + 1 < layouts.length) to('change logs', { ...state, layout: state.layout + 1 })
    if (hasReader && state.reader === undefined) this.#read(state, to)
  }

  violations(state: State): readonly string[] {
    return [
      ...this.#valueViolations(state),
      ...this.#clientViolations(state),
      ...this.#readViolations(state),
      ...(state.hasPhantom ? [PHANTOM] : [])
    ]
  }

  probes(state: State): readonly string[] {
    const { commits, partitions, reader, version6 } = state
    const probes: string[] = []
    if (commits.length > 1) probes.push('several commits')
    if (state.answers.includes('sold out')) probes.push('a refusal')
    const isRetry = (id: number): boolean =>
      transactionOf(this.#scenario, id).hasKey === true && !commits.includes(id)
    if (state.keyHasResult && state.soldOut.some(isRetry)) probes.push('a retry beyond the stock')
    if (version6.stored === 'record') probes.push('a commit of version 6')
    const isInChain = state.chains.some(({ sent }) => sent.includes('committed'))
    if (commits.length > 0 && !isInChain && !version6.sent.includes('committed'))
      probes.push('a commit in one entry')
    for (const chain of this.#chains) {
      const { stored, sent, unresolved } = attemptOf(state, chain)
      const hasPart = partitions.some(({ intent }) => intent?.owner === chain.id)
      const status = this.#status(state, chain)
      if (sent.includes('committed') && stored === '-') probes.push('a forgotten record')
      if (unresolved.length > 0 && state.layout > 0) probes.push('a record after a change of logs')
      if (hasPart && status === 'gone') probes.push('an orphan')
      if (hasPart && stored !== 'record' && chain.members.some((id) => commits.includes(id)))
        probes.push('a part of a transaction that has committed otherwise')
      if (reader?.owner === chain.id) probes.push(`a reader hears ${status}`)
    }
    return probes
  }

  /**
   * Proposing DECIDE-ROUND and applying it are one step. A chain that gets its last vote in between
   * is one that the coordinator has left out before.
   */
  #coordinate(state: State, round: Round, to: To): void {
    const listed: Chain[] = []
    for (const chain of round.chains) {
      const { votes, scanned } = attemptOf(state, chain)
      if (votes === undefined) continue
      to(`leave out chain ${chain.id}`, endChain(state, chain, 'aborted'))
      if (this.#rules.needsVotes && votes.length < chain.prepared.length) continue
      if (chain.hasScanned && scanned === undefined) {
        const value = committedValue(this.#scenario, state, chain.anchor)
        to(`scan for chain ${chain.id}`, withChain(state, chain, { scanned: value }))
        continue
      }
      listed.push(chain)
      if (!this.#rules.abortsOnlyUnlisted)
        to(`time out chain ${chain.id}`, sendResolve(state, chain, 'aborted'))
    }
    if (listed.length > 0)
      to(`decide round ${round.id}`, this.#commands.decide(state, round, listed))
  }

  #finish(state: State, round: Round, chain: Chain, to: To): void {
    to(`abort chain ${chain.id}`, this.#commands.abort(state, round, chain))
    for (const outcome of attemptOf(state, chain).sent) {
      const label = `resolve chain ${chain.id} as ${outcome} at`
      for (const log of round.participants.filter(({ partitions }) => partitions.length > 1))
        to(`${label} ${log.partitions}`, this.#commands.resolve(state, chain, outcome, log))
      for (const target of chain.prepared) {
        const alone = { target, partitions: [target] }
        to(`${label} ${target}`, this.#commands.resolve(state, chain, outcome, alone))
      }
    }
  }

  #loseRound(state: State, { id, chains, participants }: Round, loss: Loss, to: To): void {
    for (const { target } of participants) {
      const prepares = replaced(partitionOf(state, target).prepares, id, loss)
      to(`prepare of round ${id} ${loss} at ${target}`, withPartition(state, target, { prepares }))
    }
    const withoutAborts = chains
      .filter((chain) => attemptOf(state, chain).stored === 'abort')
      .reduce((next, chain) => withChain(next, chain, { stored: '-' }), state)
    const decisions = replaced(state.decisions, id, loss)
    to(`decide of round ${id} ${loss}`, changed(withoutAborts, { decisions }))
    if (!this.#rules.keepsAborts) to(`chains of round ${id} ${loss}`, withoutAborts)
  }

  #loseResults(state: State, loss: Loss, to: To): void {
    for (const [id, { anchor }] of this.#scenario.transactions.entries()) {
      for (const [at, { results }] of state.partitions.entries()) {
        const result = resultOf(state, at, id)
        if (isLost(result) || (result === '-' && at !== anchor)) continue
        if (loss === 'evicted' && this.#ownId.isPinned(state, at, id)) continue
        const next = withPartition(state, at, { results: results.with(id, loss) })
        to(`transaction ${id} ${loss} at ${at}`, next)
      }
    }
  }

  #read(state: State, to: To): void {
    for (const [at, { intent, value }] of state.partitions.entries()) {
      if (intent === undefined || intent.owner === OWN_ID) continue
      const least = committedValue(this.#scenario, state, at)
      to(`find the intent at ${at}`, { ...state, reader: { ...intent, at, old: value, least } })
    }
  }

  /** Checks the values that result if all activity stops and every intent is recovered. */
  #valueViolations(state: State): readonly string[] {
    return state.partitions.flatMap(({ value, intent }, at) => {
      const outcome = intent === undefined ? 'aborted' : this.#outcomeOfAbort(state, intent.owner)
      if (outcome === undefined) return [STUCK]
      const recovered = intent !== undefined && outcome === 'committed' ? intent.next : value
      if (new Set(recovered).size < recovered.length) return [TWICE]
      return recovered === committedValue(this.#scenario, state, at) ? [] : [PARTIAL]
    })
  }

  #clientViolations({ commits, answers }: State): readonly string[] {
    const { transactions, stock = Infinity } = this.#scenario
    const found: string[] = []
    const keyed = commits.filter((id) => transactionOf(this.#scenario, id).hasKey)
    if (new Set(keyed).size > 1) found.push(REPEATED)
    for (const [id, { predecessor, hasKey }] of transactions.entries()) {
      const position = commits.indexOf(id)
      if (position >= 0 && answers[id] !== '-') found.push(WRONG_ABORT)
      const isFirst = predecessor === undefined || commits.slice(0, position).includes(predecessor)
      if (position >= 0 && !isFirst) found.push(OUT_OF_ORDER)
      const takenByOthers = commits.length - (hasKey ? keyed.length : 0)
      if (answers[id] === 'sold out' && takenByOthers < stock) found.push(WRONG_REFUSAL)
    }
    return found
  }

  /**
   * Checks the value that the reader returns if it asks now, which must have been the committed one
   * at some time of the read. A leader may remember a chain as undecided for any time: it can miss
   * the result of its DECIDE-ROUND, and be elected again.
   */
  #readViolations(state: State): readonly string[] {
    const { reader } = state
    if (reader === undefined) return []
    const { goneWaits, confirmsLeader } = this.#rules
    const chain = this.#chains[reader.owner] as Chain
    const status = confirmsLeader ? this.#status(state, chain) : 'undecided'
    if (status === 'gone' && goneWaits) return []
    const value = status === 'committed' ? reader.next : reader.old
    if (!value.startsWith(reader.least)) return [STALE_READ]
    return committedValue(this.#scenario, state, reader.at).startsWith(value) ? [] : [DIRTY_READ]
  }

  #status(state: State, chain: Chain): ReturnType<RoundCommands['status']> {
    return this.#commands.status(state, this.#rounds[chain.round] as Round, chain)
  }

  #outcomeOfAbort(state: State, owner: number): ReturnType<RoundCommands['outcomeOfAbort']> {
    if (owner === OWN_ID) return this.#ownId.outcomeOfAbort(state)
    const chain = this.#chains[owner] as Chain
    return this.#commands.outcomeOfAbort(state, this.#rounds[chain.round] as Round, chain)
  }
}

/** Two letters tell the words of each field apart. */
function initials(words: readonly string[]): string {
  let text = ''
  for (const word of words) text += word.slice(0, 2)
  return text
}

function partitionKey({ value, intent, refusesVersion6, prepares, results }: Partition): string {
  const part = intent === undefined ? '' : `${intent.owner}:${intent.next}`
  return `${value}|${part}|${Number(refusesVersion6)}${initials(prepares)}${initials(results)}`
}

function attemptKey({ votes, scanned, stored, unresolved, sent }: Attempt): string {
  return `${votes ?? '-'}|${scanned ?? '-'}|${stored[0]}${unresolved}${initials(sent)}`
}
