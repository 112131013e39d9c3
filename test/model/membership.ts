import type { Model } from './explore.ts'

// A model of one move by joint consensus. Replicas are letters, and a set of replicas is a string.
// An election is one step, and a leader sends one entry at a time. Any step may never happen, which
// stands for lost messages, crashes and network partitions.

export const RULES = {
  /** Voters change through a joint configuration, instead of one by one. */
  changesJointly: true,
  commitsOnOutgoing: true,
  commitsOnIncoming: true,
  electsByOutgoing: true,
  electsByIncoming: true,
  /** A leader changes the configuration only after the previous change is committed. */
  awaitsPreviousChange: true,
  /** A leader changes the configuration only after it has committed in its term. */
  awaitsOwnTerm: true,
  /** A leader appends no configuration in which it does not vote. */
  keepsLeader: true,
  /** Learners get entries only after the leader has committed in its term. */
  delaysLearners: true
}
export type Rules = typeof RULES

export interface Move {
  readonly from: string
  /** The replicas that are not in `from` start as learners. */
  readonly to: string
  readonly termsMax: number
}

interface Entry {
  readonly term: number
  /** The sets of voters from this entry on: one, or the outgoing and the incoming half. */
  readonly voters: readonly string[]
  readonly isChange: boolean
}

interface Replica {
  readonly term: number
  readonly log: readonly Entry[]
  /** The number of entries that it knows to be committed; undefined unless it leads. */
  readonly commit?: number | undefined
}

interface State {
  readonly replicas: Readonly<Record<string, Replica>>
  readonly committed: readonly Entry[]
  readonly isEntryLost: boolean
}

export const ENTRY_LOST = 'a committed entry is lost'
export const NO_LEADER = 'no leader can be elected after a failure that both placements tolerate'

type Step = (label: string, next: State) => void

export function membershipModel(rules: Rules, move: Move): Model<State> {
  const model = new MembershipModel(rules, move)
  return {
    initial: model.initial,
    key: ({ replicas, committed, isEntryLost }) => {
      const shown = Object.values(replicas).map(
        (one) => `${one.term} ${one.commit} ${show(one.log)}`
      )
      return `${shown.join('|')}|${show(committed)}|${isEntryLost}`
    },
    steps: (state, to) => model.steps(state, to),
    violations: (state) => [
      ...(state.isEntryLost ? [ENTRY_LOST] : []),
      ...(model.canAlwaysElect(state) ? [] : [NO_LEADER])
    ],
    probes: ({ committed }) => {
      const changes = committed.filter(({ isChange }) => isChange)
      const [joint, final] = changes
      if (joint === undefined || final === undefined) return []
      const outcome = final.voters[0] === move.to ? 'moved' : 'returned'
      return [joint.term === final.term ? outcome : `${outcome} under another leader`]
    }
  }
}

class MembershipModel {
  readonly initial: State
  readonly #rules: Rules
  readonly #move: Move
  readonly #names: readonly string[]
  readonly #subsets: readonly string[]

  constructor(rules: Rules, move: Move) {
    this.#rules = rules
    this.#move = move
    this.#names = [...new Set(move.from + move.to)]
    this.#subsets = this.#names.reduce((all, name) => all.flatMap((set) => [set, set + name]), [''])
    const log = [{ term: 0, voters: [move.from], isChange: false }]
    const replicas = Object.fromEntries(this.#names.map((name) => [name, { term: 0, log }]))
    this.initial = { replicas, committed: log, isEntryLost: false }
  }

  steps(state: State, to: Step): void {
    if (state.isEntryLost) return
    for (const name of this.#names) {
      // A leader may campaign too, because it can restart.
      this.#elect(state, name, to)
      if (replicaOf(state, name).commit === undefined) continue
      this.#replicate(state, name, to)
      this.#change(state, name, to)
    }
  }

  /** Replicas whose removal is committed count as failed, because they delete themselves. */
  canAlwaysElect(state: State): boolean {
    const { from, to } = this.#move
    const members = this.#membersOf(state.committed)
    return this.#subsets.every((survivors) => {
      if (!isMajority(from, survivors) || !isMajority(to, survivors)) return true
      const present = [...survivors].filter((name) => members.includes(name))
      return present.some((name) => this.#wins(state, name, present.join('')))
    })
  }

  #wins(state: State, candidate: string, electorate: string): boolean {
    const { log } = replicaOf(state, candidate)
    const { voters } = lastOf(log)
    if (!voters.join('').includes(candidate)) return false
    const granted = [...electorate].filter((name) => isUpToDate(log, replicaOf(state, name).log))
    const { electsByOutgoing, electsByIncoming } = this.#rules
    return isQuorum(voters, granted.join(''), [electsByOutgoing, electsByIncoming])
  }

  #elect(state: State, name: string, to: Step): void {
    for (const set of this.#subsets) {
      if (!set.includes(name) || !this.#wins(state, name, set)) continue
      const isMinimal = [...set].every(
        (voter) => voter === name || !this.#wins(state, name, set.replace(voter, ''))
      )
      const term = 1 + Math.max(...[...set].map((voter) => replicaOf(state, voter).term))
      if (!isMinimal || term > this.#move.termsMax) continue
      const replicas = { ...state.replicas }
      for (const voter of set) replicas[voter] = { term, log: replicaOf(state, voter).log }
      const { log } = replicaOf(state, name)
      const empty = { term, voters: lastOf(log).voters, isChange: false }
      // A new leader may already know of everything that is committed.
      const commit = commonLength(log, state.committed)
      replicas[name] = { term, log: [...log, empty], commit }
      const isEntryLost = commit < state.committed.length
      to(`${set} elect ${name}`, this.#commit({ ...state, replicas, isEntryLost }, name))
    }
  }

  #replicate(state: State, name: string, to: Step): void {
    const leader = replicaOf(state, name)
    const isHeldBack = this.#rules.delaysLearners && !hasCommittedInTerm(leader)
    const receivers = isHeldBack ? lastOf(leader.log).voters.join('') : this.#membersOf(leader.log)
    for (const other of new Set(receivers)) {
      const follower = replicaOf(state, other)
      const length = commonLength(leader.log, follower.log)
      if (follower.term > leader.term || length === leader.log.length) continue
      const updated = { term: leader.term, log: leader.log.slice(0, length + 1) }
      const next = { ...state, replicas: { ...state.replicas, [other]: updated } }
      to(`${name} sends entry ${length} to ${other}`, this.#commit(next, name))
    }
  }

  #change(state: State, name: string, to: Step): void {
    const leader = replicaOf(state, name)
    const { term, log, commit = 0 } = leader
    const { awaitsOwnTerm, awaitsPreviousChange, keepsLeader } = this.#rules
    if (awaitsOwnTerm && !hasCommittedInTerm(leader)) return
    if (awaitsPreviousChange && log.slice(commit).some(({ isChange }) => isChange)) return
    for (const voters of this.#changesAfter(log)) {
      if (keepsLeader && !voters.join('').includes(name)) continue
      const updated = { ...leader, log: [...log, { term, voters, isChange: true }] }
      const next = { ...state, replicas: { ...state.replicas, [name]: updated } }
      to(`${name} appends ${voters.join('+')}`, this.#commit(next, name))
    }
  }

  #changesAfter(log: readonly Entry[]): readonly (readonly string[])[] {
    const { from, to } = this.#move
    const { voters } = lastOf(log)
    if (voters.length === 2) return [[to], [from]]
    if (this.#rules.changesJointly) return log.some(({ isChange }) => isChange) ? [] : [[from, to]]
    const [current = ''] = voters
    const added = [...to].find((name) => !current.includes(name))
    if (added !== undefined) return [[current + added]]
    const removed = [...current].find((name) => !to.includes(name))
    return removed === undefined ? [] : [[current.replace(removed, '')]]
  }

  /** Commits as much as the leader can. */
  #commit(state: State, name: string): State {
    const leader = replicaOf(state, name)
    const { term, log, commit = 0 } = leader
    const halves = [this.#rules.commitsOnOutgoing, this.#rules.commitsOnIncoming] as const
    for (let length = log.length; length > commit && log[length - 1]?.term === term; length--) {
      const holders = this.#names.filter((other) => {
        const follower = replicaOf(state, other)
        return follower.term === term && commonLength(log, follower.log) >= length
      })
      if (!isQuorum(lastOf(log).voters, holders.join(''), halves)) continue
      const { committed } = state
      const conflicts = commonLength(log, committed) < Math.min(length, committed.length)
      return {
        replicas: { ...state.replicas, [name]: { ...leader, commit: length } },
        committed: length > committed.length ? log.slice(0, length) : committed,
        isEntryLost: state.isEntryLost || conflicts
      }
    }
    return state
  }

  /** The voters, and before the first change also the learners. */
  #membersOf(log: readonly Entry[]): string {
    const hasChanged = log.some(({ isChange }) => isChange)
    return hasChanged ? lastOf(log).voters.join('') : this.#names.join('')
  }
}

const replicaOf = ({ replicas }: State, name: string): Replica => replicas[name] as Replica
const lastOf = (log: readonly Entry[]): Entry => log.at(-1) as Entry

const show = (log: readonly Entry[]): string =>
  log.map(({ term, voters, isChange }) => (isChange ? `${term}${voters.join('+')}` : term)).join()

const hasCommittedInTerm = ({ term, log, commit = 0 }: Replica): boolean =>
  log[commit - 1]?.term === term

const isMajority = (voters: string, set: string): boolean =>
  2 * [...voters].filter((name) => set.includes(name)).length > voters.length

/** `halves` says which halves of a joint configuration count. */
function isQuorum(voters: readonly string[], set: string, halves: readonly boolean[]): boolean {
  return voters.every((half, i) => isMajority(half, set) || (voters.length === 2 && !halves[i]))
}

function isUpToDate(candidate: readonly Entry[], voter: readonly Entry[]): boolean {
  const lead = lastOf(candidate).term - lastOf(voter).term
  return lead > 0 || (lead === 0 && candidate.length >= voter.length)
}

function commonLength(a: readonly Entry[], b: readonly Entry[]): number {
  const differs = a.findIndex((entry, i) => entry.term !== b[i]?.term)
  return differs < 0 ? a.length : differs
}
