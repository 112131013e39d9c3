import { acknowledge, type Fault, GroupCommands } from './commit-commands.ts'
import {
  type Coordinator,
  FIRST,
  firstOf,
  type Group,
  keyOf,
  NAMES,
  NO_ANSWER,
  NO_RECORD,
  nameOf,
  notifyClient,
  type Outcome,
  type Reader,
  type Rules,
  type Scenario,
  SECOND,
  type State,
  send,
  withGroup,
  withPhase,
  withRecord,
  withValueRead
} from './commit-state.ts'
import type { Model } from './explore.ts'

/*
 * Models the commit protocol of a transaction that writes one key in each of several groups. The
 * first group is the anchor. Each group takes atomic steps: Raft is assumed to be correct. Checks
 * fail nondeterministically; `isolation.ts` models concurrent transactions. Groups that share a log
 * may also commit in one entry, while another attempt of the same request uses two phases.
 *
 * A sent message may arrive at any time, any number of times, or never. This includes the entries
 * of a deposed leader, which is more than Raft allows. A coordinator may crash between any two
 * steps, and an intent may be recovered at any time. The client may give up, acknowledge, lose its
 * sessions to eviction, and retry after an abort.
 */

export function commitModel(rules: Rules, scenario: Scenario): Model<State> {
  return new CommitModel(rules, scenario)
}

class CommitModel implements Model<State> {
  readonly initial: State
  readonly #rules: Rules
  readonly #scenario: Scenario
  readonly #commands: GroupCommands

  constructor(rules: Rules, scenario: Scenario) {
    this.#rules = rules
    this.#scenario = scenario
    this.#commands = new GroupCommands(rules, scenario)
    const groups = Array.from({ length: 1 + scenario.others }, () => ({
      part: -1,
      memos: ['-', '-'] as const,
      resolved: [false, false],
      acked: [false, false],
      era: 0,
      applied: [0, 0]
    }))
    const idle = {
      phase: 'i',
      replies: groups.map(() => '-' as const),
      knownEras: groups.map(() => 0)
    } as const
    this.initial = {
      groups,
      records: [NO_RECORD, NO_RECORD],
      coordinators: [idle, idle, idle],
      sent: [],
      results: ['w', '-'],
      reader: { step: 0, late: false, intent: undefined, values: [] },
      storedOutcome: NO_ANSWER,
      late: false
    }
  }

  key(state: State): string {
    return keyOf(state)
  }

  steps(state: State, to: (label: string, next: State) => void): void {
    this.#coordinate(state, to)
    for (const message of state.sent) {
      this.#deliver(state, message, 'none', to)
      if (this.#scenario.refusals === true) this.#deliver(state, message, 'check-fails', to)
      if (this.#scenario.full === true) this.#deliver(state, message, 'full', to)
    }
    for (const name of NAMES) {
      if (state.groups.some(({ part }) => part === name)) {
        to(`recover ${name}`, this.#commands.recover(state, name, 'none'))
        if (this.#scenario.full === true) {
          to(`recover ${name}, full`, this.#commands.recover(state, name, 'full'))
        }
      }
      const forgotten = this.#forget(state, name)
      if (forgotten !== undefined) to(`forget ${name}`, forgotten)
    }
    this.#client(state, to)
    if (this.#scenario.repeat === true) this.#repeat(state, to)
    if (this.#scenario.evictions === true) this.#evict(state, to)
    if (this.#scenario.reader === true) this.#read(state, to)
  }

  /**
   * Checks the state that results if all activity stops and every intent is recovered: no part may
   * remain prepared, and either all groups or none must have applied the write.
   */
  violations(state: State): readonly string[] {
    const found: string[] = []
    const recovered = this.#recoverAll(state)
    if (recovered.groups.some(({ part }) => part >= 0)) found.push('an intent is never resolved')
    else {
      for (const name of NAMES) {
        const counts = recovered.groups.map(({ applied }) => applied[name] ?? 0)
        if (new Set(counts).size > 1) found.push('a commit is partial')
        if (state.results[name] === 'C' && counts[0] === 0) found.push('a reported commit is lost')
        if (state.results[name] === 'A' && counts.some((count) => count > 0)) {
          found.push('a commit is reported as aborted')
        }
      }
    }
    if (recovered.groups.some(({ applied }) => applied.some((count) => count > 1))) {
      found.push('a write is applied twice')
    }
    if (this.#scenario.repeat === true) found.push(...idempotencyViolations(recovered))
    const [other, anchor] = state.reader.values
    if (other !== undefined && other > 1) found.push('a read sees a duplicate write')
    if (other !== undefined && anchor !== undefined) {
      if (other > anchor) found.push('a read sees a partial commit')
      if (state.reader.late && (other === 0 || anchor === 0))
        found.push('a read misses a reported commit')
    }
    return found
  }

  probes(state: State): readonly string[] {
    const { results: known, records, reader, groups, coordinators } = state
    const probes: string[] = []
    if (known[FIRST] === 'C') probes.push('commit reported')
    if (known[FIRST] === 'A') probes.push('abort reported')
    if (known[SECOND] === 'C') probes.push('retry committed')
    const isDone = records[FIRST]?.state === '-' && (groups[0]?.applied[FIRST] ?? 0) > 0
    if (isDone) probes.push('forgotten')
    if (isDone && known[FIRST] === 'U') probes.push('unreported commit')
    if (records[FIRST]?.state === 'P' && records[FIRST].term === 1) probes.push('the second leader')
    if (isDone && groups[0]?.era === 1 && coordinators[1]?.phase === 'p') probes.push('a late copy')
    if (groups[0]?.memos[FIRST] === 'A' && !groups[0].resolved[FIRST]) probes.push('a tombstone')
    const isOneEntry = (groups[0]?.applied[FIRST] ?? 0) > 0 && !groups[0]?.resolved[FIRST]
    if (isOneEntry) probes.push('one entry')
    if (isOneEntry && coordinators.some(({ phase }) => phase === 'p'))
      probes.push('two phases after one entry')
    if (known[SECOND] === 'K') probes.push('repeat deduplicated')
    if (known[FIRST] === 'K') probes.push('original deduplicated')
    if (known[FIRST] === 'E' && known[SECOND] === 'E') probes.push('both conditions failed')
    if (state.late && (groups[0]?.applied[FIRST] ?? 0) > 0) probes.push('key expired')
    if (reader.late && reader.values.length === 2) probes.push('read after the reply')
    if (reader.intent !== undefined && records[reader.intent.name]?.state === '-')
      probes.push('absent')
    return probes
  }

  #recoverAll(state: State): State {
    let recovered = state
    for (let round = 0; round < 4; round++) {
      for (const name of NAMES) {
        if (!recovered.groups.some(({ part }) => part === name)) continue
        const knownApplied = recovered.coordinators[firstOf(name)]?.knownEras[0] ?? 0
        const { next, answer } = this.#commands.query(recovered, name, knownApplied, 'none')
        recovered = next
        const outcome = this.#commands.outcomeOf(answer)
        if (outcome === undefined) continue
        for (const at of recovered.groups.keys()) {
          recovered = this.#commands.resolve(recovered, at, [name, outcome], 'none')
        }
      }
    }
    return recovered
  }

  #coordinate(state: State, to: (label: string, next: State) => void): void {
    for (const [c, { phase }] of state.coordinators.entries()) {
      if (phase === 'i' && this.#mayBegin(state, c)) to(`begin ${c}`, this.#begin(state, c))
      if (phase === 'o') to(`two phases ${c}`, this.#prepare(state, c))
      if (phase === 'p') this.#endPreparing(state, c, to)
      if (phase === 'i' || phase === '.' || this.#scenario.noGivingUp === true) continue
      to(`crash ${c}`, withPhase(state, c, '.'))
    }
  }

  #endPreparing(state: State, c: number, to: (label: string, next: State) => void): void {
    const { replies } = state.coordinators[c] as Coordinator
    if (this.#isLastAgent(c)) {
      const votes = replies.slice(1)
      if (votes.includes('r')) to(`count votes ${c}`, send(state, `decline ${c}`))
      else if (!votes.includes('-') || !this.#rules.decideNeedsVotes) {
        to(`count votes ${c}`, send(state, `decide ${c}`))
      }
    } else if (replies.every((reply) => reply === 'o')) {
      to(`count votes ${c}`, send(withPhase(state, c, 'c'), `commit ${c}`))
    }
    // The coordinator aborts after a refusal or a timeout.
    let aborting = send(withPhase(state, c, 'a'), `abort ${c}`)
    if (!this.#rules.replyAfterAbort) aborting = notifyClient(aborting, nameOf(c), 'A')
    to(`time-out ${c}`, aborting)
  }

  #isLastAgent(c: number): boolean {
    return this.#scenario.lastAgents?.includes(c) === true
  }

  #mayBegin(state: State, c: number): boolean {
    // A client that already has the key's outcome does not send the request.
    if (c === 0) return state.results[FIRST] !== 'E' && state.results[FIRST] !== 'K'
    // The second leader may start at any later time, because it may be deposed without knowing.
    if (c === 1) return this.#scenario.secondLeader === true && state.coordinators[0]?.phase !== 'i'
    return state.results[SECOND] === 'w'
  }

  #begin(state: State, c: number): State {
    const now = state.groups.map(({ era }) => era)
    const before = state.coordinators[firstOf(nameOf(c))]?.knownEras ?? now
    const knownEras = c === 1 && this.#rules.sameKnownApplied ? before : now
    const coordinator = { phase: 'o', replies: now.map(() => '-' as const), knownEras } as const
    const begun = { ...state, coordinators: state.coordinators.with(c, coordinator) }
    const isOneEntry = this.#scenario.oneEntry?.includes(c) === true
    return isOneEntry ? send(begun, `transact ${c}`) : this.#prepare(begun, c)
  }

  #prepare(state: State, c: number): State {
    const messages = this.#isLastAgent(c) ? [] : [`create ${c}`]
    for (let at = 1; at < state.groups.length; at++) messages.push(`prepare ${c} ${at}`)
    return send(withPhase(state, c, 'p'), ...messages)
  }

  #deliver(
    state: State,
    message: string,
    fault: Fault,
    to: (label: string, next: State) => void
  ): void {
    const [kind = '', a = '', b = ''] = message.split(' ')
    const label = fault === 'none' ? message : `${message}, ${fault}`
    const commands = this.#commands
    if (fault === 'check-fails' && !['create', 'prepare', 'decide', 'transact'].includes(kind))
      return
    if (kind === 'create') to(label, commands.create(state, Number(a), fault))
    else if (kind === 'prepare') to(label, commands.prepare(state, Number(a), Number(b), fault))
    else if (kind === 'decide') to(label, commands.decide(state, Number(a), fault))
    else if (kind === 'transact') to(label, commands.transact(state, Number(a), fault))
    else if (kind === 'decline') to(label, commands.decide(state, Number(a), 'check-fails'))
    else if (kind === 'commit') to(label, commands.commit(state, Number(a), fault))
    else if (kind === 'abort') to(label, commands.abort(state, Number(a), fault))
    else if (kind === 'resolve') {
      for (let at = 1; at < state.groups.length; at++) {
        to(`${label} at ${at}`, commands.resolve(state, at, [Number(a), b as Outcome], fault))
      }
    }
  }

  #forget(state: State, name: number): State | undefined {
    const record = state.records[name]?.state
    if (record !== 'C' && record !== 'A') return undefined
    // An aborted record can go at any time: its remaining intents are aborted without it too.
    const all = record === 'A' || state.groups.every(({ resolved }) => resolved[name])
    if (this.#rules.forgetLast && !all) return undefined
    const forgotten = withRecord(state, name, NO_RECORD)
    const shouldStore =
      this.#scenario.repeat === true && !this.#rules.answerWithCommit && record === 'C'
    return shouldStore && !state.late ? { ...forgotten, storedOutcome: name } : forgotten
  }

  #client(state: State, to: (label: string, next: State) => void): void {
    const { results: known } = state
    if (this.#scenario.noGivingUp === true) return
    for (const name of NAMES) if (known[name] === 'w') to('give-up', notifyClient(state, name, 'U'))
    if (
      known[FIRST] === 'A' &&
      known[SECOND] === '-' &&
      this.#scenario.retriesAfterAbort === true
    ) {
      to('retry', { ...state, results: known.with(SECOND, 'w') })
    }
    for (const at of state.groups.keys()) {
      for (const names of this.#acknowledgeable(state)) {
        const next = acknowledge(state, at, names)
        if (next !== state) to(`acknowledge ${at}`, next)
      }
    }
  }

  /** Returns the sets of requests that can be acknowledged: a finished prefix of each session. */
  #acknowledgeable({ results: known }: State): readonly (readonly number[])[] {
    const isOpen = (name: number): boolean => known[name] === 'w' || known[name] === '-'
    const closed = NAMES.filter((name) => !isOpen(name))
    if (this.#scenario.repeat === true) return closed.map((name) => [name])
    const names = isOpen(FIRST) ? [] : closed
    return names.length === 0 ? [] : [names]
  }

  /** The steps that involve the idempotency key: a repeat, a failed condition, and expiry. */
  #repeat(state: State, to: (label: string, next: State) => void): void {
    const { results: known, coordinators } = state
    if (known[SECOND] === '-') to('repeat', { ...state, results: known.with(SECOND, 'w') })
    for (const name of NAMES) {
      const isIdle = known[name] === 'w' && coordinators[firstOf(name)]?.phase === 'i'
      if (!isIdle && known[name] !== 'A') continue
      const next = this.#commands.otherwise(state, name)
      if (next !== undefined) to(`otherwise ${name}`, next)
    }
    if (this.#scenario.keyExpires === true && !state.late) {
      to('expire the key', { ...state, storedOutcome: NO_ANSWER, late: true })
    }
  }

  #evict(state: State, to: (label: string, next: State) => void): void {
    if (state.coordinators[0]?.phase === 'i') return
    for (const [at, { part, era }] of state.groups.entries()) {
      const holds = part >= 0 || (at === 0 && state.records.some((record) => record.state !== '-'))
      if (era > 0 || (holds && this.#rules.pinned)) continue
      to(`evict ${at}`, withGroup(state, at, { era: 1, acked: [false, false], memos: ['-', '-'] }))
    }
  }

  #queryIntent(
    state: State,
    { name, applied }: NonNullable<Reader['intent']>,
    to: (label: string, next: State) => void
  ): void {
    const { reader, groups } = state
    const record = state.records[name]?.state ?? '-'
    const known = record === '-' ? groups[0]?.memos[name] : record
    if (known === '-' && this.#rules.rereadAbsent) {
      to('reread', { ...state, reader: { ...reader, intent: undefined } })
    } else {
      to('query', {
        ...state,
        reader: withValueRead(reader, known === 'C' ? applied + 1 : applied)
      })
    }
    if (this.#scenario.lastAgents === undefined) return
    const read = (value: number): State => ({ ...state, reader: withValueRead(reader, value) })
    if (known === '-' && this.#commands.isCoordinating(state, name)) to('pending', read(applied))
    // A leader that has received RESOLVE uses it for reads before it is applied.
    if (groups[1]?.part !== name || groups[1].applied[name] !== applied) return
    if (state.sent.includes(`resolve ${name} C`)) to('use resolve C', read(applied + 1))
    if (state.sent.includes(`resolve ${name} A`)) to('use resolve A', read(applied))
  }

  /** Reads the key in group 1, then the key in the anchor, which needs no record query. */
  #read(state: State, to: (label: string, next: State) => void): void {
    const { reader, groups } = state
    const begun = reader.step === 0 ? { ...reader, late: state.results[FIRST] === 'C' } : reader
    if (reader.intent !== undefined) {
      this.#queryIntent(state, reader.intent, to)
    } else if (reader.step === 0) {
      const { part, applied } = groups[1] as Group
      const value = applied[FIRST] ?? 0
      if (part < 0) to('read 1', { ...state, reader: withValueRead(begun, value) })
      else
        to('find intent', {
          ...state,
          reader: { ...begun, intent: { name: part, applied: value } }
        })
    } else if (reader.step === 1) {
      to('read 0', { ...state, reader: withValueRead(reader, groups[0]?.applied[FIRST] ?? 0) })
    }
  }
}

/** Two requests with one idempotency key must take effect at most once and agree on the result. */
function idempotencyViolations({ groups, results: known }: State): readonly string[] {
  const found: string[] = []
  const [first = 0, second = 0] = groups[0]?.applied ?? []
  if (first + second > 1) found.push('a repeated request commits twice')
  if (known.includes('K') && first + second === 0) found.push('a stored commit is lost')
  if (known.includes('E') && first + second > 0)
    found.push('a commit is reported as a failed condition')
  return found
}
