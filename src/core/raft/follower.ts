import { probe } from '../../base/platform/code-probe.ts'
import type { ReplicaId } from '../../base/protocol/ids.ts'
import { becomeFollower, CAMPAIGN_STAGGER_TICKS, type Core, send } from './core.ts'
import { startElection } from './election.ts'
import type { Entry, Index, Message, SnapshotMetadata, Term } from './types.ts'

type Append = Extract<Message, { type: 'append' }>
/**
 * How many times a voter campaigns with a short timeout after the leader exits. The limit keeps a
 * group that has lost its quorum from campaigning at that rate forever.
 */
const FAST_CAMPAIGNS = 3

type Heartbeat = Extract<Message, { type: 'heartbeat' }>

/** Called for every message from the leader of the current term. */
export function followLeader(core: Core, leader: ReplicaId): void {
  // Becoming a follower also resets the short timeout that `handleLeaderGone` may have set.
  if (core.leader !== leader) {
    if (core.role === 'candidate') probe('raft: a candidate yields to a leader of its term')
    becomeFollower(core, core.term, leader)
  }
  core.electionElapsed = 0
}

/** The receiver's side of AppendEntries (Raft paper 5.3). */
export function handleAppend(core: Core, append: Append): void {
  const { log } = core
  const end = append.previousIndex + append.entries.length
  if (append.previousIndex < log.commit) {
    probe('raft: receives an append that starts below the commit index')
    // Skip committed entries: they match the leader's (paper 5.4.3) and may have been compacted.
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

/** Appends only the entries that the log lacks, so that a delayed append cannot truncate it. */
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

/** Rejects with a hint of where the logs may match, so the leader backtracks fast (paper 5.3). */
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

/** Two logs that have the same term at an index are equal up to it (paper 5.3). */
export function handleCommitted({ role, log }: Core, index: Index, term: Term): void {
  if (role === 'follower' && log.term(index) === term) log.commitTo(index)
}

/** Adopts the commit index, which the leader has capped at this follower's match index. */
export function handleHeartbeat(core: Core, heartbeat: Heartbeat): void {
  core.log.commitTo(heartbeat.commit)
  send(core, { type: 'heartbeat-reply', from: core.self, to: heartbeat.from, term: core.term })
}

/** Starts the election of a leadership transfer, without a pre-vote (Ongaro's thesis 3.10). */
export function handleTimeoutNow(core: Core): void {
  if (core.role === 'follower') startElection(core, true)
  else probe('raft: a non-follower receives timeout-now')
}

/**
 * Starts a fast election when the leader's process is known to have exited. The remaining voters
 * campaign in configuration order, CAMPAIGN_STAGGER_TICKS apart, starting at the next tick. A voter
 * that loses, for example because the others have not noticed the exit yet, retries once every
 * voter has had its turn, instead of after a full election timeout.
 */
export function handleLeaderGone(core: Core): void {
  if (core.role !== 'follower' || core.leader === 0) return
  probe('raft: learns that the leader process has exited')
  const rest = core.log.configurations.voters.filter((voter) => voter !== core.leader)
  becomeFollower(core, core.term, 0)
  core.electionTimeout = 1 + CAMPAIGN_STAGGER_TICKS * Math.max(0, rest.indexOf(core.self))
  core.fastCampaignsLeft = FAST_CAMPAIGNS
}

/**
 * Called after a snapshot has been installed. If the log contains the snapshot's last entry, the
 * log is kept, because its later entries may have been acknowledged (etcd#1763). Otherwise the log
 * is behind the snapshot or conflicts with it, and is discarded.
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
      probe('raft: a snapshot matches an entry in the log')
      log.skipTo(snapshot.index)
    } else {
      // Stop campaigning, because the vote requests described the log that is being discarded.
      if (core.role !== 'follower') {
        probe('raft: a snapshot ends a campaign')
        becomeFollower(core, core.term, 0)
      }
      log.reset(snapshot)
      core.outbox.reset = snapshot
    }
  } else {
    probe('raft: a snapshot is not ahead of the commit index')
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
