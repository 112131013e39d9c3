import type { Model } from './explore.ts'
import { Logs } from './leader-validation-logs.ts'
import {
  ABSENT,
  carrierOf,
  type Event,
  FALSE_ABORT,
  hasReturned,
  hasSeen,
  initialState,
  type Key,
  type Keys,
  type LogId,
  logOf,
  NEW_TRANSACTION,
  NO_MOMENT,
  type Read,
  RULES,
  type Rule,
  type Rules,
  revisionSeen,
  type Scenario,
  type State,
  serves,
  type Transaction,
  transactionOf,
  type View,
  withLog,
  withProposal,
  withTransaction
} from './leader-validation-state.ts'

/*
 * Models transactions whose reads a leader validates from its memory: a ring of recent writes, and
 * its own unapplied proposals.
 *
 * The verdict is that of a linearization point. A transaction that writes must have read exactly
 * what is visible when its commit is applied, and a read-only one what was visible at one moment
 * while it ran. That implies strict serializability, and absent keys count, so it excludes phantoms.
 *
 * Raft is reduced to its promise: an entry is applied only behind the entries that preceded it at
 * its leader. The members of a round are consecutive entries. A transaction that is too old for the
 * ring scans again, and its leader follows the span meanwhile. `isolation.ts` checks version 7.
 */

type To = (label: string, next: State) => void

const LOGS: readonly LogId[] = [0, 1]

export class LeaderValidationModel implements Model<State> {
  readonly initial: State
  readonly #scenario: Scenario
  readonly #rules: Rules
  readonly #logs: Logs

  constructor(scenario: Scenario, without?: Rule) {
    const switches = Object.keys(RULES).map((rule) => [rule, rule !== without])
    this.initial = initialState(scenario)
    this.#scenario = scenario
    this.#rules = Object.fromEntries(switches)
    this.#logs = new Logs(scenario, this.#rules)
  }

  key(state: State): string {
    return JSON.stringify(state)
  }

  violations({ violation, transactions }: State): readonly string[] {
    if (transactions.some((it) => it.isReportedAborted && it.outcome === 'committed'))
      return [FALSE_ABORT]
    return violation === undefined ? [] : [violation]
  }

  /** The first transaction of each scenario is the one whose reads are at stake. */
  probes(state: State): readonly string[] {
    return [transactionOf(state, 0).outcome]
  }

  steps(state: State, to: To): void {
    const { outcome } = transactionOf(state, 0)
    const hasOneReader = this.#scenario.plans.slice(1).every(({ gets, scan }) => !gets && !scan)
    if (state.violation !== undefined || (outcome !== 'pending' && hasOneReader)) return
    const step: To = (label, next) => to(label, next === state ? next : this.#withMoments(next))
    for (const t of state.transactions.keys()) this.#transactionSteps(state, t, step)
    for (const id of LOGS) this.#logSteps(state, id, step)
    for (const key of this.#scenario.expiring ?? [])
      step(`${key} expires`, this.#logs.expire(state, key))
    const event = this.#scenario.events?.[state.eventsBegun]
    if (event !== undefined)
      this.#begin({ ...state, eventsBegun: state.eventsBegun + 1 }, event, step)
    if (state.deposed !== undefined) step('the deposed leader is elected', this.#reelect(state))
  }

  #withMoments(state: State): State {
    let next = state
    for (const [t, { reads, moments, outcome }] of state.transactions.entries()) {
      if (!this.#isReadOnly(t) || reads.length === 0 || outcome !== 'pending') continue
      const now = this.#logs.visible(state)
      if (moments.some(({ a, b, c }) => a === now.a && b === now.b && c === now.c)) continue
      next = withTransaction(next, t, { moments: [...moments, now] })
    }
    return next
  }

  #isReadOnly(t: number): boolean {
    return this.#logs.writesOf(t).length === 0
  }

  #logSteps(state: State, id: LogId, to: To): void {
    const { keys, stamp, ring, inherited, proposals, isReleased } = state.logs[id]
    const [entry] = inherited.length > 0 ? inherited : proposals
    if (entry !== undefined) {
      const rest =
        inherited.length > 0 ? { inherited: inherited.slice(1) } : { proposals: proposals.slice(1) }
      const label = `log ${id} applies ${entry.type}${'t' in entry ? ` of T${entry.t}` : ''}`
      to(label, this.#logs.apply(withLog(state, id, rest), id, entry))
    }
    // A follower may serve the reads, so the leader's first use of its ring can be at any time.
    if (ring === undefined && keys.some((key) => this.#mayNeedRing(key))) {
      const floor = this.#rules.raisesFloorAtStart ? stamp : 0
      to(`log ${id} begins a ring`, withLog(state, id, { ring: { floor, writes: [] } }))
    }
    if (this.#scenario.remedy === 'follow' && ring && ring.followedSince === undefined)
      to(
        `log ${id} follows the scan`,
        withLog(state, id, { ring: { ...ring, followedSince: stamp } })
      )
    const target = state.logs[0]
    if (isReleased && ![...target.inherited, ...target.proposals].some((it) => it.type === 'adopt'))
      to('log 0 proposes to adopt', withProposal(state, 0, { type: 'adopt' }))
  }

  #mayNeedRing(key: Key): boolean {
    const { plans, events } = this.#scenario
    if (events?.includes('merge')) return true
    return plans.some(
      ({ scan, gets }, t) => scan?.includes(key) || (this.#isReadOnly(t) && gets?.includes(key))
    )
  }

  #begin(state: State, event: Event, to: To): void {
    if (event === 'split' || event === 'flush')
      to(`log 0 proposes ${event}`, withProposal(state, 0, { type: event }))
    else if (event !== 'merge') this.#elect(state, event, to)
    else if (state.logs[1].keys.length > 0)
      to('log 1 proposes release', withProposal(state, 1, { type: 'release' }))
  }

  /** The new leader has any prefix of the unapplied entries. */
  #elect(state: State, event: 'election' | 'restart', to: To): void {
    const { stored, logs, transactions } = state
    const unapplied = [...logs[0].inherited, ...logs[0].proposals]
    const deposed = event === 'election' ? { stored, logs, transactions } : undefined
    const losesIntents = event === 'restart' && !this.#rules.rangeIntentSurvivesRestart
    const unguarded = losesIntents ? transactions.flatMap(({ held }) => held) : []
    const before = { ...state, deposed, unguarded }
    for (let kept = 0; kept <= unapplied.length; kept++) {
      const leader = { inherited: unapplied.slice(0, kept), proposals: [], ring: undefined }
      to(`${event}, which keeps ${kept} entries`, withLog(before, 0, leader))
    }
  }

  /** The deposed leader's entries survive only if its successor has committed nothing. */
  #reelect(state: State): State {
    const { inherited, proposals, ring, stamp, keys } = (state.deposed as View).logs[0]
    const log = state.logs[0]
    const keepsOwn = stamp === log.stamp && keys.length === log.keys.length
    const leader = {
      inherited: keepsOwn ? [...inherited, ...proposals] : [...log.inherited, ...log.proposals],
      proposals: keepsOwn || this.#rules.appendsInSameTerm ? [] : proposals,
      ring: this.#rules.forgetsRing ? undefined : ring
    }
    return withLog({ ...state, deposed: undefined }, 0, leader)
  }

  #transactionSteps(state: State, t: number, to: To): void {
    const { outcome, held, reads } = transactionOf(state, t)
    if (outcome !== 'pending') {
      for (const key of held)
        if (serves(state.logs[logOf(state, key)], key))
          to(`T${t} resolves ${key}`, this.#logs.resolve(state, t, key))
      return
    }
    const { gets = [], scan = [] } = this.#scenario.plans[t] ?? {}
    const isUnsent = (key: Key): boolean => !reads.some(({ keys }) => keys.includes(key))
    const unsent = { gets: gets.filter(isUnsent), scan: scan.filter(isUnsent) }
    for (const id of LOGS) {
      const isServed = (key: Key): boolean => serves(state.logs[id], key)
      for (const key of unsent.gets.filter(isServed))
        to(`T${t} asks for ${key}`, this.#send(state, t, [key], false))
      const keys = unsent.scan.filter(isServed)
      if (keys.length > 0) to(`T${t} begins to scan ${keys}`, this.#send(state, t, keys, true))
    }
    for (const [i, read] of reads.entries())
      if (!hasReturned(read))
        to(`T${t} reads ${read.keys[read.seen.length]}`, this.#readNext(state, t, i))
    if (unsent.gets.length + unsent.scan.length > 0 || !reads.every(hasReturned)) return
    if (this.#scenario.remedy === 'rescan' && t === 0) this.#rescan(state, to)
    if (this.#rules.comparesRescan && !findsTheSame(transactionOf(state, t)))
      to(`T${t} finds a difference`, ended(state, t, 'aborted'))
    else if (this.#isReadOnly(t)) this.#readOnlySteps(state, t, to)
    else this.#commitSteps(state, t, to)
  }

  /** The earlier commit has been declined, so nothing of it is held or proposed. */
  #rescan(state: State, to: To): void {
    const { reads, replaced, held } = transactionOf(state, 0)
    const entries = state.logs.flatMap(({ inherited, proposals }) => [...inherited, ...proposals])
    if (replaced.length + held.length > 0 || entries.some((it) => 't' in it && it.t === 0)) return
    const { scans = [], gets = [] } = Object.groupBy(reads, (it) => (it.isScan ? 'scans' : 'gets'))
    to('T0 scans again', withTransaction(state, 0, { reads: gets, replaced: scans }))
  }

  /** Takes the log's stamp. A key with an obstacle is left to a later, plain get. */
  #send(state: State, t: number, keys: Keys, isScan: boolean): State {
    const { reads } = transactionOf(state, t)
    const [key] = keys as [Key]
    const log = logOf(state, key)
    const revision = state.stored[key]
    const isPlain =
      this.#logs.writerOf(state, key) === undefined && !this.#logs.hasTtl(key, revision)
    const read: Read = {
      keys,
      isScan,
      log,
      partitions: state.logs[log].keys.join(''),
      stamp: state.logs[log].stamp,
      seen: isPlain && !isScan ? [revision] : [],
      isAtomic: this.#isReadOnly(t) && (isScan || isPlain)
    }
    return withTransaction(state, t, { reads: [...reads, read] })
  }

  #readNext(state: State, t: number, i: number): State {
    const { reads } = transactionOf(state, t)
    const read = reads[i] as Read
    const key = read.keys[read.seen.length] as Key
    const log = state.logs[read.log]
    const rules = this.#rules
    const isAtomic =
      read.isAtomic &&
      (log.stamp === read.stamp || !rules.atomicReplyKeepsStamp) &&
      (serves(log, key) || !rules.atomicReplyKeepsPartitions) &&
      (this.#logs.writerOf(state, key) === undefined || !rules.atomicReplyHasNoIntent)
    const seen = [...read.seen, this.#logs.visible(state)[key]]
    return withTransaction(state, t, { reads: reads.with(i, { ...read, seen, isAtomic }) })
  }

  /** The coordinator sends a step again and again, to the leader and to the deposed leader. */
  #commitSteps(state: State, t: number, to: To): void {
    const { reads, held } = transactionOf(state, t)
    const writes = this.#logs.writesOf(t)
    const carriers = reads.filter(({ isScan }) => isScan).map(carrierOf)
    const all = new Set([...writes, ...this.#logs.checksOf(state, t), ...carriers])
    const open = [...all].filter((key) => !held.includes(key)).sort()
    if (held.length > 0) to(`T${t} times out`, withTransaction(state, t, { outcome: 'aborted' }))
    const submit = (leader: View, id: LogId) => {
      const log = leader.logs[id]
      const parts = open.filter((key) => serves(log, key))
      const isAnchor = serves(log, writes[0] as Key)
      if (parts.length === 0 || (isAnchor && parts.length < open.length)) return undefined
      if (log.proposals.some((entry) => 't' in entry && entry.t === t)) return undefined
      if (log.inherited.length > 0 && this.#rules.waitsUntilCurrent) return undefined
      return this.#logs.validate(leader, id, { type: isAnchor ? 'commit' : 'prepare', t, parts })
    }
    for (const id of LOGS) {
      const entry = submit(state, id)
      if (entry) to(`log ${id} proposes ${entry.type} of T${t}`, withProposal(state, id, entry))
    }
    const { deposed } = state
    const entry = deposed && submit(withReadsOf(deposed, state, t), 0)
    if (deposed === undefined || entry === undefined) return
    to(
      `the deposed leader answers T${t} with ${entry.type}`,
      entry.type === 'decline' && !this.#rules.refusesThroughLog
        ? withTransaction(state, t, { isReportedAborted: true })
        : { ...state, deposed: withProposal(deposed, 0, entry) }
    )
  }

  #readOnlySteps(state: State, t: number, to: To): void {
    const transaction = transactionOf(state, t)
    const { reads, checked, met, moments } = transaction
    const exempt = this.#exemptReads(transaction)
    const open = reads.filter(
      (read) => !exempt.includes(read) && !checked.includes(carrierOf(read))
    )
    const [writer] = met
    if (writer !== undefined) to(`T${t} asks about T${writer}`, this.#askAnchor(state, t, writer))
    else if (open.length === 0) {
      const violation = moments.some((it) => hasSeen(transaction, it)) ? undefined : NO_MOMENT
      to(`T${t} returns`, { ...ended(state, t, 'committed'), violation })
    }
    const check = (leader: View, id: LogId, name: string): void => {
      const own = open.filter((read) => serves(leader.logs[id], carrierOf(read)))
      if (own.length > 0) to(`${name} checks T${t}`, this.#check(state, t, leader, own))
    }
    for (const id of LOGS) check(state, id, `log ${id}`)
    if (state.deposed && !this.#rules.confirmsLeadership)
      check(state.deposed, 0, 'the deposed leader')
  }

  #exemptReads({ reads }: Transaction): readonly Read[] {
    const { exemptsOnlyIfAllAtomic, exemptsOnlyWithinLog } = this.#rules
    const atomic = reads.filter(({ isAtomic }) => isAtomic)
    const logs = new Set(reads.map(({ partitions }) => partitions))
    if (exemptsOnlyIfAllAtomic && atomic.length < reads.length) return []
    if (exemptsOnlyWithinLog && logs.size > 1) return []
    const highest = Math.max(...reads.map(({ stamp }) => stamp))
    return atomic.filter(({ stamp }) => stamp === highest)
  }

  #check(state: State, t: number, leader: View, reads: readonly Read[]): State {
    const transaction = transactionOf(state, t)
    const keys = reads.flatMap((read) => read.keys)
    const isRange = ({ isScan, seen }: Read): boolean =>
      isScan || (seen[0] === ABSENT && this.#rules.checksAbsentKeyAsRange)
    const hasMoved = (key: Key): boolean =>
      keys.includes(key) && leader.stored[key] !== revisionSeen(transaction, key)
    const isUnchanged = (range: Read): boolean =>
      this.#logs.isUnchanged(leader.logs[logOf(leader, carrierOf(range))], range)
    if (this.#logs.checksOf(state, t).some(hasMoved) || !reads.filter(isRange).every(isUnchanged))
      return ended(state, t, 'aborted')
    const writers = keys.flatMap((key) => this.#logs.writerOf(leader, key) ?? [])
    const met = this.#rules.asksAnchor ? [...new Set([...transaction.met, ...writers])] : []
    return withTransaction(state, t, { checked: [...transaction.checked, ...keys].sort(), met })
  }

  /** An anchor may forget a transaction once all its parts are resolved. */
  #askAnchor(state: State, t: number, writer: number): State {
    const { outcome, held } = transactionOf(state, writer)
    const passesForAborted = held.length === 0 && !this.#rules.distrustsForgottenRecord
    if (outcome === 'committed' && !passesForAborted) return ended(state, t, 'aborted')
    return withTransaction(state, t, { met: transactionOf(state, t).met.slice(1) })
  }
}

const findsTheSame = (transaction: Transaction): boolean =>
  transaction.replaced.every(({ keys, seen }) =>
    keys.every((key, i) => revisionSeen(transaction, key) === seen[i])
  )

const ended = (state: State, t: number, outcome: Transaction['outcome']): State =>
  withTransaction(state, t, { ...NEW_TRANSACTION, outcome })

/** What a deposed leader knows once the request of `t` has reached it. */
function withReadsOf(deposed: View, state: State, t: number): View {
  return { ...deposed, transactions: deposed.transactions.with(t, transactionOf(state, t)) }
}
