import { acknowledge, type Fault, GroupCommands } from './commit-places.ts'
import {
  withGroup,
  FIRST,
  firstOf,
  keyOf,
  NAMES,
  NO_ANSWER,
  NO_RECORD,
  nameOf,
  type Outcome,
  type Group,
  withPhase,
  type Rules,
  withRecord,
  SECOND,
  type State,
  withValueRead,
  send,
  notifyClient,
  type Scenario
} from './commit-state.ts'
import type { Model } from './explore.ts'

/*
 * The commit protocol of a transaction that writes one key in each of some groups, the first of
 * which is its anchor. A group is one object whose steps are atomic: Raft is taken for granted.
 * Conditions are no more than luck here, and there are no other transactions: `isolation.ts` is
 * about those.
 *
 * A message once sent may arrive at any time, any number of times, or never. So it is with the
 * entries of a deposed leader, too, which is more than logs allow. Coordinators may end between any
 * two steps. Anybody may meet an intent and recover it at any time. The client may give up,
 * acknowledge, have its sessions evicted, and try again after an abort.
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
      this.#deliver(state, message, 'good', to)
      if (this.#scenario.refusals === true) this.#deliver(state, message, 'moved', to)
      if (this.#scenario.full === true) this.#deliver(state, message, 'full', to)
    }
    for (const name of NAMES) {
      if (state.groups.some(({ part }) => part === name)) {
        to(`recover ${name}`, this.#commands.recover(state, name, 'good'))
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
   * Judged by what would be if everybody stopped here and whatever was left were recovered: then
   * nothing is prepared, and either all groups took the write or none did.
   */
  violations(state: State): readonly string[] {
    const found: string[] = []
    const recovered = this.#recoverAll(state)
    if (recovered.groups.some(({ part }) => part >= 0)) found.push('an intent for ever')
    else {
      for (const name of NAMES) {
        const counts = recovered.groups.map(({ applied }) => applied[name] ?? 0)
        if (new Set(counts).size > 1) found.push('torn')
        if (state.results[name] === 'C' && counts[0] === 0) found.push('told committed, and lost')
        if (state.results[name] === 'A' && counts.some((count) => count > 0)) {
          found.push('told aborted, and committed')
        }
      }
    }
    if (recovered.groups.some(({ applied }) => applied.some((count) => count > 1))) {
      found.push('applied twice')
    }
    if (this.#scenario.repeat === true) found.push(...idempotencyViolations(recovered))
    const [other, anchor] = state.reader.values
    if (other !== undefined && other > 1) found.push('read twice applied')
    if (other !== undefined && anchor !== undefined) {
      if (other > anchor) found.push('read new, then old')
      if (state.reader.late && (other === 0 || anchor === 0))
        found.push('read old after the answer')
    }
    return found
  }

  probes(state: State): readonly string[] {
    const { results: known, records, reader, groups, coordinators } = state
    const probes: string[] = []
    if (known[FIRST] === 'C') probes.push('told committed')
    if (known[FIRST] === 'A') probes.push('told aborted')
    if (known[SECOND] === 'C') probes.push('the second committed')
    const isDone = records[FIRST]?.state === '-' && (groups[0]?.applied[FIRST] ?? 0) > 0
    if (isDone) probes.push('forgotten')
    if (isDone && known[FIRST] === 'U') probes.push('committed, and nobody knows')
    if (records[FIRST]?.state === 'P' && records[FIRST].term === 1) probes.push('the second leader')
    if (isDone && groups[0]?.era === 1 && coordinators[1]?.phase === 'p') probes.push('a late copy')
    if (groups[0]?.memos[FIRST] === 'A' && !groups[0].resolved[FIRST]) probes.push('a tombstone')
    if (known[SECOND] === 'K') probes.push('a repeat is told')
    if (known[FIRST] === 'K') probes.push('the first is told what its repeat did')
    if (known[FIRST] === 'E' && known[SECOND] === 'E') probes.push('both are told otherwise')
    if (state.late && (groups[0]?.applied[FIRST] ?? 0) > 0) probes.push('the key is forgotten')
    if (reader.late && reader.values.length === 2) probes.push('read after the answer')
    if (reader.intent !== undefined && records[reader.intent.name]?.state === '-') probes.push('absent')
    return probes
  }

  #recoverAll(state: State): State {
    let recovered = state
    for (let round = 0; round < 4; round++) {
      for (const name of NAMES) {
        if (!recovered.groups.some(({ part }) => part === name)) continue
        const knownApplied = recovered.coordinators[firstOf(name)]?.knownEras[0] ?? 0
        const { next, answer } = this.#commands.query(recovered, name, knownApplied, 'good')
        recovered = next
        const outcome = this.#commands.outcomeOf(answer)
        if (outcome === undefined) continue
        for (const at of recovered.groups.keys()) {
          recovered = this.#commands.resolve(recovered, at, [name, outcome], 'good')
        }
      }
    }
    return recovered
  }

  #coordinate(state: State, to: (label: string, next: State) => void): void {
    for (const [c, { phase, replies }] of state.coordinators.entries()) {
      if (phase === 'i' && this.#mayBegin(state, c)) to(`begin ${c}`, this.#begin(state, c))
      if (phase === 'p') {
        if (replies.every((reply) => reply === 'o')) {
          to(`decide ${c}`, send(withPhase(state, c, 'c'), `commit ${c}`))
        }
        // A refusal, or a reply that does not come.
        let aborting = send(withPhase(state, c, 'a'), `abort ${c}`)
        if (!this.#rules.replyAfterAbort) aborting = notifyClient(aborting, nameOf(c), 'A')
        to(`time-out ${c}`, aborting)
      }
      if (phase === 'i' || phase === '.' || this.#scenario.noGivingUp === true) continue
      to(`die ${c}`, withPhase(state, c, '.'))
    }
  }

  #mayBegin(state: State, c: number): boolean {
    // Who ended without a write asks no more.
    if (c === 0) return state.results[FIRST] !== 'E' && state.results[FIRST] !== 'K'
    // However late, and whatever has happened since: a deposed leader does not know.
    if (c === 1) return this.#scenario.secondLeader === true && state.coordinators[0]?.phase !== 'i'
    return state.results[SECOND] === 'w'
  }

  #begin(state: State, c: number): State {
    const now = state.groups.map(({ era }) => era)
    const before = state.coordinators[firstOf(nameOf(c))]?.knownEras ?? now
    const knownEras = c === 1 && this.#rules.sameKnownApplied ? before : now
    const messages = [`create ${c}`]
    for (let at = 1; at < state.groups.length; at++) messages.push(`prepare ${c} ${at}`)
    const begun = withPhase(state, c, 'p')
    const coordinator = { phase: 'p', replies: now.map(() => '-' as const), knownEras } as const
    return send({ ...begun, coordinators: begun.coordinators.with(c, coordinator) }, ...messages)
  }

  #deliver(
    state: State,
    message: string,
    fault: Fault,
    to: (label: string, next: State) => void
  ): void {
    const [kind, a = '', b = ''] = message.split(' ')
    const label = fault === 'good' ? message : `${message}, ${fault}`
    const commands = this.#commands
    if (fault === 'moved' && kind !== 'create' && kind !== 'prepare') return
    if (kind === 'create') to(label, commands.create(state, Number(a), fault))
    else if (kind === 'prepare') to(label, commands.prepare(state, Number(a), Number(b), fault))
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
    // Whoever asks what is not known any more is told the same: it did not happen.
    const all = record === 'A' || state.groups.every(({ resolved }) => resolved[name])
    if (this.#rules.forgetLast && !all) return undefined
    const forgotten = withRecord(state, name, NO_RECORD)
    const shouldStore = this.#scenario.repeat === true && !this.#rules.answerWithCommit && record === 'C'
    return shouldStore && !state.late ? { ...forgotten, storedOutcome: name } : forgotten
  }

  #client(state: State, to: (label: string, next: State) => void): void {
    const { results: known } = state
    if (this.#scenario.noGivingUp === true) return
    for (const name of NAMES) if (known[name] === 'w') to('give-up', notifyClient(state, name, 'U'))
    if (known[FIRST] === 'A' && known[SECOND] === '-' && this.#scenario.retriesAfterAbort === true) {
      to('again', { ...state, results: known.with(SECOND, 'w') })
    }
    for (const at of state.groups.keys()) {
      for (const names of this.#acknowledgeable(state)) {
        const next = acknowledge(state, at, names)
        if (next !== state) to(`acknowledge ${at}`, next)
      }
    }
  }

  /** What can be acknowledged: all up to a number of one session; each session by itself. */
  #acknowledgeable({ results: known }: State): readonly (readonly number[])[] {
    const isOpen = (name: number): boolean => known[name] === 'w' || known[name] === '-'
    const closed = NAMES.filter((name) => !isOpen(name))
    if (this.#scenario.repeat === true) return closed.map((name) => [name])
    const names = isOpen(FIRST) ? [] : closed
    return names.length === 0 ? [] : [names]
  }

  /** Whoever asks again, and whoever sees that a condition does not hold. */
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
      to('forget the key', { ...state, storedOutcome: NO_ANSWER, late: true })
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

  /** Reads the key of the first other group, then the anchor's, whose record stands beside it. */
  #read(state: State, to: (label: string, next: State) => void): void {
    const { reader, groups } = state
    const begun = reader.step === 0 ? { ...reader, late: state.results[FIRST] === 'C' } : reader
    if (reader.intent !== undefined) {
      const { name, applied } = reader.intent
      const record = state.records[name]?.state ?? '-'
      const known = record === '-' ? groups[0]?.memos[name] : record
      if (known === '-' && this.#rules.rereadAbsent) {
        to('reread', { ...state, reader: { ...reader, intent: undefined } })
      } else {
        to('ask', { ...state, reader: withValueRead(reader, known === 'C' ? applied + 1 : applied) })
      }
    } else if (reader.step === 0) {
      const { part, applied } = groups[1] as Group
      const value = applied[FIRST] ?? 0
      if (part < 0) to('read 1', { ...state, reader: withValueRead(begun, value) })
      else to('meet', { ...state, reader: { ...begun, intent: { name: part, applied: value } } })
    } else if (reader.step === 1) {
      to('read 0', { ...state, reader: withValueRead(reader, groups[0]?.applied[FIRST] ?? 0) })
    }
  }
}

/** Two requests that are one happen once, and both hear the same. */
function idempotencyViolations({ groups, results: known }: State): readonly string[] {
  const found: string[] = []
  const [first = 0, second = 0] = groups[0]?.applied ?? []
  if (first + second > 1) found.push('done twice')
  if (known.includes('K') && first + second === 0) found.push('told of a commit, and lost')
  if (known.includes('E') && first + second > 0) found.push('told otherwise, and committed')
  return found
}
