import type { Model } from './explore.ts'

/*
 * Models rounds. Two transactions each take one item of a stock, which is in a participant,
 * and write a key in the anchor. Leaders of any term may run them alone, or together in either
 * order. Every step can happen at any time and repeatedly, as if its message had been duplicated.
 * Sessions never forget here; commit.ts checks that for a round as for any other transaction.
 */

export const RULES = {
  /** DECIDE stores the result of each member under that member's id. */
  storesResults: true,
  /** DECIDE aborts the round if a member has a stored result. */
  checksResults: true,
  /** RESOLVE of a committed round makes the participant refuse each member's own PREPARE. */
  leavesMemos: true,
  /** A member that fails on the writes of an earlier one is repeated, and not refused. */
  repeatsTentative: true,
  /** A client learns of a failure only after the anchor has logged it under the member's id. */
  logsFailures: true
}

export const TWICE = 'a transaction is applied twice'
export const PARTIAL = 'a commit is partial'
export const WRONG_ABORT = 'a commit is reported as aborted'
export const WRONG_REFUSAL = 'an order is refused although the stock is not sold'

const MEMBERS = [0, 1]
/** The members of each attempt. The first two are the transactions alone, under their own ids. */
const ATTEMPTS = [[0], [1], [0, 1], [1, 0], [1]] as const

type Decision = 'committed' | 'aborted' | '-'
type Reason = 'sold out' | 'blocked' | '-'

interface Group {
  /** By attempt. */
  readonly results: readonly Decision[]
  /** By member: how often its write took effect. */
  readonly applied: readonly number[]
}

interface State {
  readonly anchor: Group
  readonly participant: Group
  /** The attempt that has an intent on the stock, or -1. */
  readonly prepared: number
  readonly votes: readonly boolean[]
  /** By member: the last reason for which a participant has failed it. */
  readonly failures: readonly Reason[]
  /** By member: the reason that its client got. */
  readonly answers: readonly Reason[]
}

type Rules = typeof RULES
type To = (label: string, next: State) => void

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b)
const membersOf = (attempt: number): readonly number[] => ATTEMPTS[attempt] ?? []

const store = (group: Group, ids: readonly number[], result: Decision): Group => ({
  ...group,
  results: group.results.map((old, id) => (old === '-' && ids.includes(id) ? result : old))
})

const apply = (group: Group, members: readonly number[]): Group => ({
  ...group,
  applied: group.applied.map((count, member) => count + Number(members.includes(member)))
})

export function roundsModel(rules: Rules, stock: number): Model<State> {
  const group: Group = { results: ATTEMPTS.map(() => '-'), applied: [0, 0] }
  const none = ['-', '-'] as const
  const votes = ATTEMPTS.map(() => false)
  return {
    initial: {
      anchor: group,
      participant: group,
      prepared: -1,
      votes,
      failures: none,
      answers: none
    },
    key: (state) => JSON.stringify(state),
    steps(state, to) {
      for (const attempt of ATTEMPTS.keys()) {
        to(`prepare ${attempt}`, prepare(state, attempt, stock, rules))
        decide(state, attempt, rules, to)
        to(`resolve ${attempt}`, resolve(state, attempt, rules))
      }
      for (const member of MEMBERS) to(`decline ${member}`, decline(state, member, rules))
    },
    violations: (state) => violationsOf(state, stock),
    probes: ({ anchor, answers }) => [
      ...(anchor.results.slice(MEMBERS.length).includes('committed') ? ['a round commits'] : []),
      ...(answers.includes('sold out') ? ['an order is refused'] : [])
    ]
  }
}

function prepare(state: State, attempt: number, stock: number, rules: Rules): State {
  const { participant, prepared } = state
  if (participant.results[attempt] !== '-' || prepared === attempt) return state
  const left = stock - sum(participant.applied)
  let { failures } = state
  let taken = 0
  for (const member of membersOf(attempt)) {
    if (prepared >= 0 || participant.results[member] !== '-')
      failures = failures.with(member, 'blocked')
    else if (taken < left) taken++
    else
      failures = failures.with(member, taken > 0 && rules.repeatsTentative ? 'blocked' : 'sold out')
  }
  if (taken < membersOf(attempt).length)
    return { ...state, failures, participant: store(participant, [attempt], 'aborted') }
  return { ...state, prepared: attempt, votes: state.votes.with(attempt, true) }
}

function decide(state: State, attempt: number, rules: Rules, to: To): void {
  const { anchor, votes, prepared } = state
  if (anchor.results[attempt] !== '-' || !(votes[attempt] || prepared === attempt)) return
  to(`abort ${attempt}`, { ...state, anchor: store(anchor, [attempt], 'aborted') })
  const members = membersOf(attempt)
  if (rules.checksResults && members.some((member) => anchor.results[member] !== '-')) return
  const ids = rules.storesResults ? [attempt, ...members] : [attempt]
  to(`decide ${attempt}`, { ...state, anchor: store(apply(anchor, members), ids, 'committed') })
}

function resolve(state: State, attempt: number, rules: Rules): State {
  const decision = state.anchor.results[attempt] ?? '-'
  if (decision === '-') return state
  const participant = store(state.participant, [attempt], decision)
  if (state.prepared !== attempt) return { ...state, participant }
  if (decision === 'aborted') return { ...state, participant, prepared: -1 }
  const members = membersOf(attempt)
  const applied = store(apply(participant, members), rules.leavesMemos ? members : [], decision)
  return { ...state, participant: applied, prepared: -1 }
}

function decline(state: State, member: number, rules: Rules): State {
  const reason = state.failures[member] ?? '-'
  if (reason === '-' || state.answers[member] !== '-') return state
  if (state.anchor.results[member] === 'committed') return state
  const anchor = rules.logsFailures ? store(state.anchor, [member], 'aborted') : state.anchor
  return { ...state, anchor, answers: state.answers.with(member, reason) }
}

function violationsOf({ anchor, participant, prepared, answers }: State, stock: number): string[] {
  return MEMBERS.flatMap((member) => {
    const [decided = 0, resolved = 0] = [anchor.applied[member], participant.applied[member]]
    return [
      ...(Math.max(decided, resolved) > 1 ? [TWICE] : []),
      ...(prepared < 0 && decided !== resolved ? [PARTIAL] : []),
      ...(answers[member] !== '-' && decided > 0 ? [WRONG_ABORT] : []),
      ...(answers[member] === 'sold out' && sum(anchor.applied) < stock ? [WRONG_REFUSAL] : [])
    ]
  })
}
