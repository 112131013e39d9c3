import { probe } from '../platform/code-probe.ts'
import type { ReplicaId } from '../protocol/ids.ts'
import { becomeFollower, CAMPAIGN_STAGGER_TICKS, type Core, send } from './core.ts'
import { startElection } from './election.ts'
import type { Entry, Index, Message, SnapshotMetadata, Term } from './types.ts'

type Append = Extract<Message, { type: 'append' }>
/** Later ones wait for an election timeout: there may be no majority left. */
const FAST_CAMPAIGNS = 3

type Heartbeat = Extract<Message, { type: 'heartbeat' }>

/**
 * A message of this term's leader: candidates yield to it, and everyone protects it for a while.
 */
export function followLeader(core: Core, leader: ReplicaId): void {
  // A newly heard leader is a change of state: the hasty timeout of a false alarm must not stay.
  if (core.leader !== leader) {
    if (core.role === 'candidate') probe('raft: a candidate yields to a leader of its term')
    becomeFollower(core, core.term, leader)
  }
  core.electionElapsed = 0
}

/**
 * Paper 5.3: appends what fits after a matching entry, removes what conflicts, tells where it
 * ends.
 */
export function handleAppend(core: Core, append: Append): void {
  const { log } = core
  const end = append.previousIndex + append.entries.length
  if (append.previousIndex < log.commit) {
    probe('raft: gets an append from below its commit')
    // Committed entries are the same everywhere (paper 5.4.3), and may be compacted away here.
    const uncommitted = append.entries.slice(log.commit - append.previousIndex)
    const commitTerm = log.term(log.commit) ?? 0
    if ((uncommitted[0]?.term ?? commitTerm) < commitTerm) return
    appendEntries(core, uncommitted)
    acknowledge(core, append, Math.max(end, log.commit))
    return
  }
  if (log.term(append.previousIndex) !== append.previousTerm) {
    probe('raft: refuses an append that does not match')
    rejectAppend(core, append)
    return
  }
  appendEntries(core, append.entries)
  acknowledge(core, append, end)
}

/** Skips what is here already: an append that was overtaken must not shorten the log. */
function appendEntries(core: Core, entries: readonly Entry[]): void {
  const { log } = core
  for (const entry of entries) {
    if (entry.index <= log.last) {
      if (log.term(entry.index) === entry.term) continue
      probe('raft: drops entries that conflict')
      log.truncate(entry.index)
    }
    log.append(entry)
  }
}

function acknowledge(core: Core, append: Append, index: Index): void {
  core.log.commitTo(Math.min(append.commit, index))
  send(core, {
    type: 'append-reply',
    from: core.self,
    to: append.from,
    term: core.term,
    rejected: false,
    index,
    hintIndex: 0,
    hintTerm: 0
  })
}

/**
 * The hint skips all entries of terms later than the leader's at that place (paper 5.3, at its
 * end).
 */
function rejectAppend(core: Core, append: Append): void {
  const { log } = core
  const found = log.lastWithTermAtMost(append.previousIndex, append.previousTerm)
  const hintIndex = Math.max(found, log.commit)
  send(core, {
    type: 'append-reply',
    from: core.self,
    to: append.from,
    term: core.term,
    rejected: true,
    index: append.previousIndex,
    hintIndex,
    hintTerm: log.term(hintIndex) ?? 0
  })
}

/** Its commit index was cut to what is known to match here, so it needs no check of ours. */
export function handleHeartbeat(core: Core, heartbeat: Heartbeat): void {
  core.log.commitTo(heartbeat.commit)
  send(core, { type: 'heartbeat-reply', from: core.self, to: heartbeat.from, term: core.term })
}

/** The leader hands over: no pre-vote, and voters are told not to protect it (thesis 3.10). */
export function handleTimeoutNow(core: Core): void {
  if (core.role === 'follower') startElection(core, true)
  else probe('raft: is handed what it already campaigns for')
}

/**
 * The leader's process is surely gone: nobody needs protection any more. The first remaining
 * voter, in the configuration's order of preference, campaigns at its next tick, when the others
 * have noticed too; each of the rest in its turn, if still needed. Who asked before the others
 * noticed, or is refused for a shorter log, asks again after one turn of each, and not after an
 * election timeout.
 */
export function handleLeaderGone(core: Core): void {
  if (core.role !== 'follower' || core.leader === 0) return
  probe('raft: hears that the process of the leader is gone')
  const rest = core.log.configurations.voters.filter((voter) => voter !== core.leader)
  becomeFollower(core, core.term, 0)
  core.electionTimeout = 1 + CAMPAIGN_STAGGER_TICKS * Math.max(0, rest.indexOf(core.self))
  core.fastCampaignsLeft = FAST_CAMPAIGNS
}

/**
 * The driver replaced the state by a snapshot of the leader of `term`. Where the log leads up to
 * the mark it stays whole (etcd#1763): entries after the mark may be acknowledged already.
 * Elsewhere nothing after the mark's place can be committed, and the log starts anew from the
 * mark.
 */
export function handleSnapshot(
  core: Core,
  from: ReplicaId,
  term: Term,
  snapshot: SnapshotMetadata
): void {
  const { log } = core
  if (term > core.term) becomeFollower(core, term, from)
  else if (term === core.term && core.role !== 'leader') followLeader(core, from)
  if (snapshot.index > log.commit) {
    if (log.term(snapshot.index) === snapshot.term) {
      probe('raft: a snapshot lands inside of the log')
      log.skipTo(snapshot.index)
    } else {
      // A campaign boasted of the log that goes now.
      if (core.role !== 'follower') {
        probe('raft: a snapshot ends a campaign')
        becomeFollower(core, core.term, 0)
      }
      log.reset(snapshot)
      core.outbox.reset = snapshot
    }
  } else {
    probe('raft: a snapshot is no news')
    log.skipTo(snapshot.index)
  }
  send(core, {
    type: 'append-reply',
    from: core.self,
    to: from,
    term: core.term,
    rejected: false,
    index: snapshot.index,
    hintIndex: 0,
    hintTerm: 0
  })
}
