import { panic } from '../../base/platform/assert.ts'
import { probe } from '../../base/platform/code-probe.ts'
import type { ReplicaId } from '../../base/protocol/ids.ts'
import { LARGE_WRITE_BYTES } from '../../base/protocol/limits.ts'
import { type Core, hasCommittedInTerm, send } from './core.ts'
import { entryBytes } from './log.ts'
import { becomeSnapshot, type Progress } from './progress.ts'
import type { Entry, Index } from './types.ts'

const NONE: readonly Entry[] = []

/**
 * Sends each follower its missing entries, as far as its window allows. This runs once per Ready,
 * so the proposals of one turn share a message.
 */
export function replicate(core: Core): void {
  if (core.leaderState === undefined) return
  for (const [to, progress] of core.leaderState.progress) {
    while (mayAppend(core, to, progress)) sendAppend(core, to, progress)
  }
}

export function mayReplicate(core: Core): boolean {
  if (core.leaderState === undefined) return false
  for (const [to, progress] of core.leaderState.progress) {
    if (mayAppend(core, to, progress)) return true
  }
  return false
}

/**
 * The index up to which entries have been sent to all followers. On a replica that is not the
 * leader, the last log index.
 */
export function sentToAll({ leaderState, log }: Core): Index {
  if (leaderState === undefined) return log.last
  let index = log.last
  for (const { next } of leaderState.progress.values()) index = Math.min(index, next - 1)
  return index
}

/**
 * A learner gets no entries until the leader has committed in its term. Otherwise it could be the
 * only survivor with an entry of that term. It would never campaign, and would refuse its vote to a
 * replica that needs it, because an uncommitted entry in that replica's log promotes the learner.
 */
function mayAppend(core: Core, to: ReplicaId, progress: Progress): boolean {
  if (progress.state === 'snapshot' || progress.paused) return false
  if (!hasCommittedInTerm(core) && !core.log.configurations.isVoter(to)) return false
  if (progress.forceAppend) return true
  return progress.next <= Math.min(core.log.last, progress.deferredAfter) && !isFull(core, progress)
}

function isFull(core: Core, { state, inflight, hasLargeProbe }: Progress): boolean {
  const { inflightAppendsMax, inflightBytesMax } = core.options
  if (state !== 'replicate') return hasLargeProbe
  return inflight.count >= inflightAppendsMax || inflight.bytes >= inflightBytesMax
}

function sendAppend(core: Core, to: ReplicaId, progress: Progress): void {
  const { log, options, outbox } = core
  progress.forceAppend = false
  if (progress.next < log.firstIndex) {
    // Do not send a snapshot to an unreachable follower. Its next reply triggers another attempt.
    if (progress.recentActive) {
      probe('raft: a follower needs compacted entries')
      becomeSnapshot(progress)
      outbox.snapshotsNeeded.push(to)
    } else {
      probe('raft: delays a snapshot until the follower replies')
      progress.paused = true
    }
    return
  }
  const previousIndex = progress.next - 1
  const previousTerm = log.term(previousIndex)
  if (previousTerm === undefined) panic(`entry ${previousIndex} has no term`)
  const sendable = progress.next <= log.last && !isFull(core, progress)
  const entries = sendable ? log.entries(progress.next, log.last + 1, options.appendBytesMax) : NONE
  progress.sentCommit = Math.max(progress.sentCommit, log.commit)
  send(core, {
    type: 'append',
    from: core.self,
    to,
    term: core.term,
    previousIndex,
    previousTerm,
    commit: log.commit,
    entries
  })
  if (progress.state === 'probe') {
    progress.paused = true
    progress.hasLargeProbe ||= totalBytes(entries) >= LARGE_WRITE_BYTES
  } else if (entries.length > 0) {
    progress.next += entries.length
    progress.inflight.add(progress.next - 1, totalBytes(entries))
  }
}

function totalBytes(entries: readonly Entry[]): number {
  let bytes = 0
  for (const entry of entries) bytes += entryBytes(entry)
  return bytes
}
