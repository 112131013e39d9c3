import { assert } from '../../base/platform/assert.ts'
import { probe } from '../../base/platform/code-probe.ts'
import type { ReplicaId } from '../../base/protocol/ids.ts'
import { encodeConfiguration } from './codec.ts'
import { leaveJoint } from './configuration.ts'
import {
  becomeFollower,
  type Core,
  changeRole,
  type LeaderState,
  mayBeDelayed,
  mayChangeConfiguration,
  quorumSlowdown,
  send
} from './core.ts'
import { isBatchFull, releaseFollowers } from './deferral.ts'
import { entryBytes } from './log.ts'
import {
  advanceMatch,
  becomeProbe,
  becomeReplicate,
  decreaseNext,
  newProgress
} from './progress.ts'
import { isQuorum, majorityIndex } from './quorum.ts'
import type { EntryKind, Index, Message } from './types.ts'

type AppendReply = Extract<Message, { type: 'append-reply' }>

const NO_DATA = new Uint8Array(0)
/** A disk that is as fast as the others ends its sync before they end this many in a row. */
const COMPARED_SYNCS = 3

/** Appends an empty entry so that entries of earlier terms can commit (paper 5.4.2 and 8). */
export function becomeLeader(core: Core): void {
  changeRole(core, 'leader', core.term)
  core.leader = core.self
  core.leaderState = {
    progress: new Map(),
    firstIndex: core.log.last + 1,
    heartbeatElapsed: 0,
    uncommittedBytes: 0,
    transferTo: 0,
    transferElapsed: 0,
    hasSentTimeoutNow: false,
    busy: false,
    wasBusy: false,
    commitAnnounced: false,
    outpacedTicks: 0,
    comparedIndex: 0,
    matches: []
  }
  syncProgress(core, core.leaderState, { next: core.log.last + 1, recentActive: false })
  appendEntry(core, 'empty', NO_DATA)
}

/** Appends an entry in the leader's term. It is sent with the next Ready. */
export function appendEntry(core: Core, kind: EntryKind, data: Uint8Array): Index {
  const leaderState = leaderStateOf(core)
  const entry = { index: core.log.last + 1, term: core.term, kind, data }
  core.log.append(entry)
  leaderState.uncommittedBytes += entryBytes(entry)
  leaderState.busy = true
  // Whoever proposes an entry without commands waits for particular followers to store it.
  if (kind !== 'command' || isBatchFull(core)) releaseFollowers(core)
  if (kind === 'configuration')
    syncProgress(core, leaderState, { next: entry.index, recentActive: true })
  return entry.index
}

/**
 * Makes the progress map match the active configuration. A member added during the term starts as
 * `recentActive`, because the next quorum check could come before its first reply.
 */
function syncProgress(
  core: Core,
  leaderState: LeaderState,
  joining: { readonly next: Index; readonly recentActive: boolean }
): void {
  const { members } = core.log.configurations.active
  for (const { replica } of members) {
    if (replica === core.self || leaderState.progress.has(replica)) continue
    leaderState.progress.set(replica, newProgress(joining.next, joining.recentActive))
  }
  for (const replica of leaderState.progress.keys()) {
    if (!members.some((member) => member.replica === replica)) leaderState.progress.delete(replica)
  }
}

export function tickLeader(core: Core, sendsHeartbeats: boolean): void {
  const leaderState = leaderStateOf(core)
  leaderState.commitAnnounced = false
  leaderState.wasBusy = leaderState.busy
  leaderState.busy = false
  tickTransfer(core, leaderState)
  maybeLeaveJoint(core, leaderState)
  core.electionElapsed++
  // Move the quorum check to a tick with heartbeats. It marks all followers as inactive, and
  // nothing is transferred to them until they have replied again.
  if (sendsHeartbeats) core.electionElapsed -= core.electionElapsed % core.options.heartbeatTicks
  if (core.electionElapsed >= core.options.electionTicks && !checkQuorum(core, leaderState)) {
    probe('raft: a leader fails the quorum check')
    return becomeFollower(core, core.term, 0)
  }
  if (isOutpaced(core, leaderState)) {
    probe('raft: a leader steps down for followers with faster disks')
    return becomeFollower(core, core.term, 0)
  }
  leaderState.heartbeatElapsed++
  const due = sendsHeartbeats || leaderState.heartbeatElapsed >= core.options.heartbeatTicks
  if (due) leaderState.heartbeatElapsed = 0
  for (const [to, progress] of leaderState.progress) {
    const commit = Math.min(core.log.commit, progress.match)
    // Send an early heartbeat only if the follower lacks the latest commit index.
    if (!due && progress.sentCommit >= commit) continue
    progress.sentCommit = Math.max(progress.sentCommit, commit)
    send(core, { type: 'heartbeat', from: core.self, to, term: core.term, commit })
  }
}

/**
 * Whether a quorum has replied since the last check (Ongaro's thesis 6.2), or its replies may still
 * be on their way. In that case the check is repeated at the next tick.
 */
function checkQuorum(core: Core, leaderState: LeaderState): boolean {
  const { voterSets } = core.log.configurations
  const hasReplied = (replica: ReplicaId): boolean =>
    replica === core.self || leaderState.progress.get(replica)?.recentActive === true
  if (!isQuorum(voterSets, hasReplied)) {
    if (core.electionElapsed < core.options.electionTicks * quorumSlowdown(core)) return true
    return isQuorum(voterSets, (replica) => hasReplied(replica) || mayBeDelayed(core, replica))
  }
  core.electionElapsed = 0
  for (const progress of leaderState.progress.values()) progress.recentActive = false
  return true
}

/**
 * Whether a quorum has been ahead of the leader's disk for an election timeout, so that another
 * leader would commit what this one cannot (hashicorp/raft#503). Each of the last ticks counts only
 * after they have stored a new entry, because their disks may have paused too, or be just as slow.
 */
function isOutpaced(core: Core, leaderState: LeaderState): boolean {
  const stored = storedByQuorum(core, leaderState)
  if (stored <= core.log.persisted || stored < leaderState.comparedIndex) return false
  const ticksLeft = core.options.electionTicks - ++leaderState.outpacedTicks
  if (ticksLeft > 0 && ticksLeft <= COMPARED_SYNCS && leaderState.transferTo === 0)
    leaderState.comparedIndex = appendEntry(core, 'empty', NO_DATA)
  return ticksLeft <= 0
}

export function handleAppendReply(core: Core, reply: AppendReply): void {
  const leaderState = leaderStateOf(core)
  const progress = leaderState.progress.get(reply.from)
  if (progress === undefined) return
  progress.recentActive = true
  if (reply.rejected) {
    probe('raft: a leader receives an append rejection')
    const hint = core.log.lastWithTermAtMost(reply.hintIndex, reply.hintTerm)
    decreaseNext(progress, reply.index, hint)
    return
  }
  if (reply.index > core.log.last) {
    probe('raft: a follower acknowledges an index past the end of the log')
    return
  }
  const advanced = advanceMatch(progress, reply.index)
  if (progress.state === 'replicate') progress.inflight.freeTo(reply.index)
  else if (progress.state === 'probe') {
    // The empty probe has arrived without the large one, so the next probe has entries again.
    if (!advanced && progress.hasLargeProbe) progress.hasLargeProbe = false
    else if (advanced || progress.match === reply.index) becomeReplicate(progress)
  } else if (progress.match + 1 >= core.log.firstIndex) becomeReplicate(progress)
  if (!advanced) return
  maybeSendTimeoutNow(core, leaderState, reply.from)
  if (reply.index > core.log.commit) advanceCommit(core)
}

export function handleHeartbeatReply(core: Core, from: ReplicaId): void {
  const leaderState = leaderStateOf(core)
  const progress = leaderState.progress.get(from)
  if (progress === undefined) return
  progress.recentActive = true
  progress.paused = false
  // Send another append, since earlier ones may have been lost. If they were, the follower rejects
  // this one and the leader resends them.
  if (progress.match < core.log.last || progress.state === 'probe') progress.forceAppend = true
  maybeSendTimeoutNow(core, leaderState, from)
}

/**
 * Commits the highest index that is durable on a quorum. Only entries of the current term are
 * committed by counting; earlier ones are committed with them (paper 5.4.2). The leader's disk must
 * have them too: it cannot apply them sooner, and reads wait until it has applied all commits.
 */
export function advanceCommit(core: Core): void {
  const leaderState = leaderStateOf(core)
  const { log } = core
  const index = Math.min(storedByQuorum(core, leaderState), log.persisted)
  if (index <= log.commit) return
  if (log.term(index) !== core.term) {
    probe('raft: a majority has only entries of earlier terms')
    return
  }
  leaderState.uncommittedBytes -= log.tailBytes(
    Math.max(log.commit, leaderState.firstIndex - 1),
    index
  )
  log.commitTo(index)
  announceCommit(leaderState)
  maybeLeaveJoint(core, leaderState)
}

function storedByQuorum({ self, log }: Core, { matches, progress }: LeaderState): Index {
  let index = log.last
  for (const voters of log.configurations.voterSets) {
    if (matches.length !== voters.length) matches.length = voters.length
    let count = 0
    for (const voter of voters)
      matches[count++] = voter === self ? log.persisted : (progress.get(voter)?.match ?? 0)
    index = Math.min(index, majorityIndex(matches))
  }
  return index
}

/**
 * Leaves a committed joint configuration, whichever leader entered it. A leader that is not among
 * the incoming voters cannot, so its driver must transfer the leadership to one that is.
 */
function maybeLeaveJoint(core: Core, leaderState: LeaderState): void {
  const { active } = core.log.configurations
  if (active.joint === undefined || !active.joint.incoming.includes(core.self)) return
  if (core.isPassive || leaderState.transferTo !== 0 || !mayChangeConfiguration(core)) return
  probe('raft: leaves a joint configuration')
  appendEntry(core, 'configuration', encodeConfiguration(leaveJoint(active, 'incoming')))
}

/**
 * Sends the new commit index in an empty append, at most once per tick. A busy group sends it with
 * the next regular append or heartbeat instead, and so needs an eighth fewer messages.
 */
function announceCommit(leaderState: LeaderState): void {
  if (leaderState.commitAnnounced || leaderState.wasBusy) return
  leaderState.commitAnnounced = true
  for (const progress of leaderState.progress.values()) {
    if (progress.state === 'replicate') progress.forceAppend = true
  }
}

/** Transfers leadership to `to` as soon as its log has caught up. */
export function transferLeadership(core: Core, to: ReplicaId): void {
  const leaderState = leaderStateOf(core)
  if (to === core.self || leaderState.transferTo === to) return
  if (!core.log.configurations.isVoter(to) || !leaderState.progress.has(to)) return
  leaderState.transferTo = to
  leaderState.hasSentTimeoutNow = false
  leaderState.transferElapsed = 0
  releaseFollowers(core)
  maybeSendTimeoutNow(core, leaderState, to)
}

/** Aborts the transfer after an election timeout, so that proposals are accepted again. */
function tickTransfer({ links, options }: Core, leaderState: LeaderState): void {
  const { transferTo: to, hasSentTimeoutNow } = leaderState
  if (to === 0) return
  const elapsed = ++leaderState.transferElapsed
  // The transferee may be campaigning already. Another entry would cost it this vote, and the log
  // its leader. Each of its answers needs a sync, which may wait for an earlier one.
  const syncTicks = 2 * (links?.syncTicksOf(to) ?? 0)
  if (elapsed < options.electionTicks * (links?.slowdownOf(to) ?? 1) + syncTicks) return
  if (hasSentTimeoutNow && links?.mayBeDelayed(to, elapsed)) return
  probe('raft: a leadership transfer times out')
  leaderState.transferTo = 0
}

function maybeSendTimeoutNow(core: Core, leaderState: LeaderState, from: ReplicaId): void {
  if (leaderState.transferTo !== from) return
  if (leaderState.progress.get(from)?.match !== core.log.last) return
  // The election gets a timeout of its own, however long the transferee took to catch up.
  if (!leaderState.hasSentTimeoutNow) leaderState.transferElapsed = 0
  leaderState.hasSentTimeoutNow = true
  send(core, { type: 'timeout-now', from: core.self, to: from, term: core.term })
}

/**
 * Called when a snapshot transfer has ended. Replication pauses until the follower replies, so a
 * failed transfer is retried at most once per heartbeat.
 */
export function handleSnapshotSent(core: Core, to: ReplicaId, ok: boolean, index: Index): void {
  const progress = core.leaderState?.progress.get(to)
  if (progress?.state !== 'snapshot') {
    probe('raft: a snapshot transfer ends after it is no longer needed')
    return
  }
  becomeProbe(progress)
  if (!ok) probe('raft: a snapshot transfer fails')
  if (ok) progress.next = Math.max(progress.next, Math.min(index, core.log.last) + 1)
  progress.paused = true
}

function leaderStateOf(core: Core): LeaderState {
  assert(core.leaderState !== undefined, 'the replica is not the leader')
  return core.leaderState
}
