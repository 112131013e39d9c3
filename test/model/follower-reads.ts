import type { Model } from './explore.ts'

/*
 * Models one strong read at a follower, beside elections, writes and a split of its log. Elections
 * and appends are atomic, since Raft itself is not in question. The query, the confirmations and
 * the reply may each be delayed for any time.
 */

/** Tests disable each rule to show that a read can then be wrong. */
export const RULES = {
  /** A read never joins a query that was sent before it arrived. */
  asksAfterArrival: true,
  /** The leader answers only a follower that was in its own term. */
  requiresSameTerm: true,
  /** Unless leader and follower are a majority, further voters must confirm the term. */
  requiresMajority: true,
  /** The leader answers only once it has committed an entry of its term. */
  requiresCommitInTerm: true,
  /** The reply commits the follower's entry at that index only if it is of the leader's term. */
  commitsOnlyMatchingEntry: true,
  /** The follower applies up to the index before it reads. */
  appliesFirst: true,
  /** The read fails if the entries have taken its partition to another log. */
  requiresSameLog: true
}

export type Rules = Readonly<Record<keyof typeof RULES, boolean>>

export interface Scenario {
  readonly voters: number
  /** Whether the reading replica is a learner beside the voters, instead of one of them. */
  readonly isLearner: boolean
  readonly termsMax: number
  readonly entriesMax: number
  /** The index of the entry that splits the partition off. Another log then writes it at once. */
  readonly splitAt?: number
}

export const STALE = 'a read misses a write that was committed before it arrived'
export const UNCOMMITTED = 'a replica applies an entry that is not committed'

interface Replica {
  readonly term: number
  readonly isLeader: boolean
  /** The term of each entry. */
  readonly log: readonly number[]
  /** Entries are applied as soon as they are known to be committed. */
  readonly commit: number
}

type Query =
  | { readonly phase: 'sent'; readonly term: number }
  | {
      readonly phase: 'confirming' | 'answered'
      readonly term: number
      readonly index: number
      readonly acks: readonly number[]
    }

interface State {
  readonly replicas: readonly Replica[]
  readonly committed: readonly number[]
  /** How many entries were committed when the read arrived. */
  readonly required?: number
  readonly query?: Query
}

type To = (label: string, next: State) => void

const READER = 0

export function followerReadModel(rules: Rules, scenario: Scenario): Model<State> {
  const { isLearner, splitAt = Number.POSITIVE_INFINITY } = scenario
  const replicas = Array.from({ length: scenario.voters + Number(isLearner) }, (_, id) => ({
    term: 1,
    isLeader: id === 1,
    log: [1],
    commit: 1
  }))
  const servedAt = ({ replicas, required, query }: State): number | undefined => {
    const { commit } = replicas[READER] as Replica
    if (required === undefined || query?.phase !== 'answered') return undefined
    if (rules.appliesFirst && commit < query.index) return undefined
    return rules.requiresSameLog && commit >= splitAt ? undefined : commit
  }
  return {
    initial: { replicas, committed: [1] },
    key: ({ replicas, committed, required, query }) =>
      JSON.stringify([replicas.map(Object.values), committed, required, query]),
    steps(state, to) {
      for (const [id, { isLeader }] of state.replicas.entries()) {
        if (isLeader) leaderSteps(state, id, scenario, to)
        else if (id !== READER) electionSteps(state, id, scenario, to)
      }
      readSteps(state, rules, scenario, to)
    },
    violations(state) {
      const { log, commit } = state.replicas[READER] as Replica
      if (log.slice(0, commit).some((term, i) => term !== state.committed[i])) return [UNCOMMITTED]
      const [index, required = 0] = [servedAt(state), state.required]
      return index !== undefined && (index < required || required >= splitAt) ? [STALE] : []
    },
    probes: (state) =>
      servedAt(state) === undefined ? [] : [`served in term ${state.query?.term}`]
  }
}

function isMajority(ids: readonly number[], { voters, isLearner }: Scenario): boolean {
  return 2 * ids.filter((id) => !(isLearner && id === READER)).length > voters
}

function update(state: State, id: number, change: Partial<Replica>): State {
  const replica = { ...(state.replicas[id] as Replica), ...change }
  return { ...state, replicas: state.replicas.with(id, replica) }
}

const idsWhere = ({ replicas }: State, test: (replica: Replica, id: number) => boolean): number[] =>
  replicas.flatMap((replica, id) => (test(replica, id) ? [id] : []))

/** The candidate wins the next term with any smallest majority that would vote for it. */
function electionSteps(state: State, id: number, scenario: Scenario, to: To): void {
  const term = Math.max(...state.replicas.map((replica) => replica.term)) + 1
  if (term > scenario.termsMax) return
  const rankOf = ({ log }: Replica): number => (log.at(-1) ?? 0) * 100 + log.length
  const own = rankOf(state.replicas[id] as Replica)
  const extend = (voters: readonly number[], others: readonly number[]): void => {
    if (isMajority(voters, scenario)) {
      const vote = (next: State, voter: number) =>
        update(next, voter, { term, isLeader: voter === id })
      to(`${voters.join()} elect ${id}`, voters.reduce(vote, state))
    } else
      for (const [i, other] of others.entries()) extend([...voters, other], others.slice(i + 1))
  }
  extend(
    [id],
    idsWhere(state, (replica, other) => other !== id && rankOf(replica) <= own)
  )
}

function leaderSteps(state: State, id: number, scenario: Scenario, to: To): void {
  const { term, log, commit } = state.replicas[id] as Replica
  if (log.length < scenario.entriesMax)
    to(`${id} writes`, update(state, id, { log: [...log, term] }))
  for (const other of idsWhere(state, (replica, at) => at !== id && replica.term <= term)) {
    const known = Math.max(commit, (state.replicas[other] as Replica).commit)
    const follows = { term, isLeader: false }
    to(`${id} sends a heartbeat to ${other}`, update(state, other, follows))
    to(`${id} replicates to ${other}`, update(state, other, { ...follows, log, commit: known }))
  }
  const holders = idsWhere(state, (one) => one.term === term && one.log[log.length - 1] === term)
  if (commit === log.length || !isMajority(holders, scenario)) return
  const committed = log.length > state.committed.length ? log : state.committed
  to(`${id} commits`, { ...update(state, id, { commit: log.length }), committed })
}

function readSteps(state: State, rules: Rules, scenario: Scenario, to: To): void {
  const { replicas, required, query } = state
  const reader = replicas[READER] as Replica
  if (required === undefined) to('the read arrives', { ...state, required: state.committed.length })
  if (query === undefined) {
    if (required !== undefined || !rules.asksAfterArrival)
      to('the follower asks', { ...state, query: { phase: 'sent', term: reader.term } })
  } else if (query.phase === 'sent') {
    for (const [id, { isLeader, term, log, commit }] of replicas.entries()) {
      if (!isLeader || (rules.requiresSameTerm && term !== query.term)) continue
      if (rules.requiresCommitInTerm && log[commit - 1] !== term) continue
      const next = { phase: 'confirming', term, index: commit, acks: [READER, id] } as const
      to(`${id} gets the query`, { ...state, query: next })
    }
  } else if (query.phase === 'confirming') {
    const { term, index, acks } = query
    if (rules.requiresMajority && !isMajority(acks, scenario)) {
      for (const id of idsWhere(state, (one, at) => one.term === term && !acks.includes(at)))
        to(`${id} confirms`, { ...state, query: { ...query, acks: [...acks, id].sort() } })
      return
    }
    const entry = reader.log[index - 1]
    const commits = rules.commitsOnlyMatchingEntry ? entry === term : entry !== undefined
    const next = update(state, READER, { commit: Math.max(reader.commit, commits ? index : 0) })
    to('the reply arrives', { ...next, query: { ...query, phase: 'answered', acks: [] } })
  }
}
