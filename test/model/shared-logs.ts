import type { Model } from './explore.ts'
import { NodeSteps } from './shared-logs-nodes.ts'
import {
  EMPTY,
  holdersOf,
  isRunning,
  keyOf,
  type Log,
  type LogState,
  lastIndexOf,
  lastOf,
  latestOf,
  MAIN,
  NODE_NEEDED,
  newLog,
  openAt,
  type Replica,
  type Rules,
  replicaOf,
  type Scenario,
  STUCK,
  type State,
  TWO_HOLDERS,
  TWO_WRITERS,
  VOTERS,
  WRITE_LOST,
  withReplica
} from './shared-logs-state.ts'

/*
 * Models one partition that is split off a log and merged into it, on three nodes. Raft is assumed
 * to be correct: a log is its committed entries, a leader and one follower commit the next, and any
 * replica that has them all may lead. Each node applies each of its logs at its own pace, flushes
 * all of them in one batch, and returns to that state after a crash.
 *
 * A command that could once have been sent may arrive at any later time, any number of times, or
 * never. Commands that change nothing are left out of the logs, and so are all offers but the last,
 * which adopts. A snapshot may arrive long after it was sent.
 *
 * Liveness: some steps are certain to happen, and each of them moves an index or a change forward.
 * So the partition always recovers if it is healthy in every state without such a step. A node that
 * is lost for good is one that takes no more steps, so the same test covers that loss.
 *
 * Terms, clocks, damaged replicas and moves of voters are left to the simulator.
 */

export function sharedLogsModel(rules: Rules, scenario: Scenario): Model<State> {
  return new SharedLogsModel(rules, scenario)
}

/** Which steps to visit, and what to do with them. */
interface Walk {
  readonly state: State
  /** Leaves out what clients, faults and late messages do, and entries that may be dropped. */
  readonly isCertain: boolean
  /** The nodes that take part. */
  readonly nodes: readonly number[]
  /** Returns true to end the walk. */
  to(label: string, next: State): boolean
}

type Command = readonly [label: string, after: LogState]

const ALL_VOTERS = [0, 1, 2]
const SURVIVORS = ALL_VOTERS.map((lost) => ALL_VOTERS.filter((node) => node !== lost))

class SharedLogsModel implements Model<State> {
  readonly initial: State
  readonly #rules: Rules
  readonly #scenario: Scenario
  readonly #nodes: NodeSteps

  constructor(rules: Rules, scenario: Scenario) {
    this.#rules = rules
    this.#scenario = scenario
    this.#nodes = new NodeSteps(rules)
    const logs = scenario.first === 'split' ? [newLog(0, 0)] : [newLog(0, undefined), newLog(0, 0)]
    const node = { replicas: logs.map(() => openAt(0)), offers: 0, read: undefined }
    this.initial = {
      logs,
      nodes: ALL_VOTERS.map(() => node),
      changes: [],
      isPending: false,
      writes: 0,
      placed: logs.length - 1,
      fault: undefined
    }
  }

  key(state: State): string {
    return keyOf(state)
  }

  steps(state: State, to: (label: string, next: State) => void): void {
    if (state.fault !== undefined) return
    const visit = (label: string, next: State): boolean => {
      to(label, next)
      return false
    }
    const nodes = [...state.nodes.keys()]
    this.#walk({ state, isCertain: false, nodes, to: visit })
    if (this.#scenario.crashes === true)
      for (const node of nodes) to(`crash ${node}`, this.#nodes.crash(state, node))
    if (!state.isPending) this.#changeMap(state, to)
  }

  violations(state: State): readonly string[] {
    if (state.fault !== undefined) return [state.fault]
    const found: string[] = []
    const writers = state.logs
      .map((_, log) => latestOf(state, log))
      .filter((one) => this.#writes(one))
    if (writers.length > 1) found.push(TWO_WRITERS)
    if (writers.some(({ value }) => value !== state.writes)) found.push(WRITE_LOST)
    if (ALL_VOTERS.some((node) => holdersOf(state, node).length > 1)) found.push(TWO_HOLDERS)
    if (this.#isStuck(state, [...state.nodes.keys()])) found.push(STUCK)
    if (SURVIVORS.some((nodes) => this.#isStuck(state, nodes))) found.push(NODE_NEEDED)
    return found
  }

  probes(state: State): readonly string[] {
    const { logs, nodes, changes, isPending, placed } = state
    const probes: string[] = []
    const last = changes.at(-1)
    if (last !== undefined && !isPending) {
      const outcome = last === 'split' ? 'split' : placed === MAIN ? 'merged' : 'resumed'
      probes.push(`${outcome} in epoch ${changes.length}`)
    }
    if (logs[MAIN]?.some(({ entry }) => entry === 'write') && placed !== MAIN)
      probes.push('a write moves')
    for (const { replicas, read } of nodes.slice(0, VOTERS)) {
      if (replicas.some((one) => isRunning(one) && one.applied === EMPTY))
        probes.push('empty replica')
      if (read !== undefined && read.log !== placed) probes.push('a read waits in the old log')
    }
    if ((replicaOf(state, VOTERS, MAIN)?.applied ?? EMPTY) !== EMPTY) probes.push('new member')
    return probes
  }

  /** Healthy: the map is settled, and each voter has all writes in the log that the map names. */
  #isStuck(state: State, nodes: readonly number[]): boolean {
    if (this.#walk({ state, isCertain: true, nodes, to: (_, next) => next !== state })) return false
    const { isPending, placed } = state
    if (isPending || !this.#writes(latestOf(state, placed))) return true
    const isCurrent = (node: number): boolean =>
      node >= VOTERS || replicaOf(state, node, placed)?.flushed === lastIndexOf(state, placed)
    return !nodes.every(isCurrent)
  }

  #writes({ value, isReleased }: LogState): boolean {
    return value !== undefined && !(isReleased && this.#rules.releaseStopsWrites)
  }

  #changeMap(state: State, to: (label: string, next: State) => void): void {
    const { changes, placed, nodes, logs } = state
    if (changes.length < this.#scenario.changes) {
      // A split appears in the map at once, and a merge when it has ended.
      const change = placed === MAIN ? 'split' : 'merge'
      if (change === changes.at(-1) && this.#scenario.noRetry === true) return
      const begun = { ...state, changes: [...changes, change] as const, isPending: true }
      to(`begin ${change}`, change === 'split' ? { ...begun, placed: logs.length } : begun)
    } else if (this.#scenario.newMember === true && nodes.length === VOTERS) {
      const learner = { replicas: [openAt(EMPTY)], offers: 0, read: undefined }
      to('add a member', { ...state, nodes: [...nodes, learner] })
    }
  }

  /** Returns true if `to` has ended the walk. */
  #walk(walk: Walk): boolean {
    const { state, nodes, to } = walk
    for (const node of nodes) {
      if (to(`flush ${node}`, this.#nodes.flush(state, node))) return true
      if (node < VOTERS && to(`join ${node}`, this.#nodes.join(state, node))) return true
    }
    for (const log of state.logs.keys()) {
      for (const node of nodes)
        if (to(`remove ${log} on ${node}`, this.#nodes.remove(state, node, log))) return true
      const members = nodes.filter((node) => this.#takesPart(replicaOf(state, node, log)))
      const voters = members.filter((node) => node < VOTERS)
      const last = lastIndexOf(state, log)
      const leaders = voters.filter((node) => replicaOf(state, node, log)?.stored === last)
      // An empty replica votes too.
      if (voters.length < 2 || leaders.length === 0) continue
      if (members.some((node) => this.#catchUp(walk, log, node, leaders))) return true
      if (leaders.some((leader) => this.#lead(walk, log, leader, voters))) return true
    }
    return false
  }

  #takesPart(replica: Replica | undefined): boolean {
    return isRunning(replica) && (replica.status === 'open' || !this.#rules.staysDormant)
  }

  #catchUp(walk: Walk, log: number, node: number, leaders: readonly number[]): boolean {
    const { state, isCertain, to } = walk
    const { applied, stored } = replicaOf(state, node, log) as Replica
    const last = lastIndexOf(state, log)
    if (applied === last) return false
    const hasEntry =
      applied !== EMPTY &&
      (applied < stored || leaders.some((leader) => this.#canAppend(walk, log, leader, node)))
    if (hasEntry && to(`apply ${log} on ${node}`, this.#nodes.apply(state, node, log))) return true
    if (this.#scenario.snapshots !== true && node < VOTERS) return false
    const flushed = Math.max(...leaders.map((one) => replicaOf(state, one, log)?.flushed ?? EMPTY))
    // The snapshot of a voter may have been sent before the last change.
    const isFresh = isCertain || node >= VOTERS
    const changedAt = lastOf(state.logs[log] as Log, last, 'split', 'adopt')
    const oldest = isFresh && this.#rules.sendsLatestLayout ? changedAt : 0
    for (let index = Math.max(applied + 1, oldest); index <= flushed; index++) {
      const next = this.#nodes.install(state, node, log, index)
      if (to(`snapshot of ${log} at ${index} to ${node}`, next)) return true
    }
    return false
  }

  /**
   * Whether the leader has the entries that the follower lacks. It may drop those it has flushed.
   */
  #canAppend({ state, isCertain }: Walk, log: number, leader: number, follower: number): boolean {
    const { stored } = replicaOf(state, follower, log) as Replica
    if (!isCertain || this.#scenario.snapshots !== true) return stored !== EMPTY
    return stored >= (replicaOf(state, leader, log) as Replica).flushed
  }

  #lead(walk: Walk, log: number, leader: number, voters: readonly number[]): boolean {
    const { state, isCertain, to } = walk
    if (!isCertain && this.#scenario.reads === true)
      to(`read ${log} on ${leader}`, this.#nodes.read(state, leader, log))
    if (replicaOf(state, leader, log)?.applied !== lastIndexOf(state, log)) return false
    const followers = voters.filter(
      (one) => one !== leader && this.#canAppend(walk, log, leader, one)
    )
    if (followers.length === 0) return false
    if (to(`end by ${leader}`, endChange(state, log))) return true
    const quorums = this.#scenario.lostAppends ? followers.map((one) => [one]) : [followers]
    for (const [label, after] of this.#commands(walk, log)) {
      const appended = this.#nodes.apply(append(state, log, after), leader, log)
      const stored = lastIndexOf(appended, log)
      for (const nodes of quorums) {
        const next = nodes.reduce((now, node) => withReplica(now, node, log, { stored }), appended)
        if (to(`${label} in ${log} by ${leader} and ${nodes}`, next)) return true
      }
    }
    return false
  }

  /** The commands that may reach the log and would change its state. */
  #commands({ state, isCertain }: Walk, log: number): readonly Command[] {
    const { changes, isPending, writes } = state
    const before = latestOf(state, log)
    const commands: Command[] = []
    if (!isCertain && writes < this.#scenario.writes && this.#writes(before))
      commands.push(['write', { ...before, entry: 'write', value: (before.value ?? 0) + 1 }])
    const isOtherDue = this.#scenario.otherEntry && !isCertain && log === MAIN
    if (isOtherDue && !state.logs[MAIN]?.some(({ entry }) => entry === 'other'))
      commands.push(['other', { ...before, entry: 'other' }])
    for (const [at, change] of changes.entries()) {
      const epoch = at + 1
      if (isCertain && !(isPending && epoch === changes.length)) continue
      if (epoch < before.epoch && this.#rules.checksEpoch) continue
      const afters =
        change === 'split'
          ? this.#split(before, log, epoch)
          : log === MAIN
            ? this.#decide(state, epoch)
            : this.#release(state, before, epoch)
      for (const after of afters) {
        // The offers of a lost node may never arrive.
        if (!isCertain || after.entry !== 'adopt') commands.push([`${after.entry} ${epoch}`, after])
      }
    }
    return commands
  }

  #split(before: LogState, log: number, epoch: number): readonly LogState[] {
    if (log !== MAIN || before.value === undefined || epoch === before.epoch) return []
    return [{ ...before, entry: 'split', epoch, value: undefined, isRefused: false }]
  }

  /** The steps of the source of a merge. */
  #release({ logs }: State, before: LogState, epoch: number): readonly LogState[] {
    const { checksEpoch, resumeNeedsRefusal } = this.#rules
    if (!before.isReleased) {
      const isNew = epoch > before.epoch || !checksEpoch
      if (!isNew) return []
      const released: LogState = { ...before, entry: 'release', epoch, isReleased: true }
      return this.#scenario.cancels ? [released, { ...before, entry: 'refuse', epoch }] : [released]
    }
    const isRefused = logs[MAIN]?.some((one) => one.entry === 'refuse' && one.epoch === epoch)
    if ((epoch !== before.epoch && checksEpoch) || (!isRefused && resumeNeedsRefusal)) return []
    return [{ ...before, entry: 'resume', isReleased: false }]
  }

  /** The steps of the target of a merge. */
  #decide(state: State, epoch: number): readonly LogState[] {
    const { needsAllOffers, refusalIsFinal, adoptionIsFinal, mergeTimesOut } = this.#rules
    const release = state.logs.flat().find((one) => one.entry === 'release' && one.epoch === epoch)
    if (release === undefined) return []
    const latest = latestOf(state, MAIN)
    const before = { ...latest, epoch, isRefused: latest.isRefused && latest.epoch === epoch }
    const isAdopted = before.value !== undefined
    const offers = state.nodes.filter((node) => (node.offers & (1 << epoch)) !== 0).length
    const isOffered = offers >= (needsAllOffers ? VOTERS : VOTERS - 1)
    const afters: LogState[] = []
    if (isOffered && !isAdopted && !(before.isRefused && refusalIsFinal))
      afters.push({ ...before, entry: 'adopt', value: release.value })
    if (mergeTimesOut && !before.isRefused && !(isAdopted && adoptionIsFinal))
      afters.push({ ...before, entry: 'refuse', isRefused: true })
    return afters
  }
}

function append(state: State, log: number, after: LogState): State {
  const logs = state.logs.with(log, [...(state.logs[log] as Log), after])
  if (after.entry === 'split') logs.push(newLog(after.epoch, latestOf(state, log).value))
  return { ...state, logs, writes: state.writes + (after.entry === 'write' ? 1 : 0) }
}

/** The leader of `log`, which has committed in its term, reports the end of the pending change. */
function endChange(state: State, log: number): State {
  const { epoch, value, isReleased } = latestOf(state, log)
  const hasEnded = epoch === state.changes.length && value !== undefined && !isReleased
  return state.isPending && hasEnded ? { ...state, isPending: false, placed: log } : state
}
