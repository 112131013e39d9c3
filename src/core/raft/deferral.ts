import type { ReplicaId } from '../../base/protocol/ids.ts'
import { type Core, mayChangeConfiguration } from './core.ts'
import { isDeferred, NOT_DEFERRED } from './progress.ts'
import { isQuorum } from './quorum.ts'

/*
 * A leader can defer the followers that a quorum does not need: it sends them no new entries until
 * it releases them. To Raft that is a slow link, so safety does not depend on it. The driver says
 * when to defer and to release, because that takes a finer clock than ticks; see thrifty-leader.ts.
 */

/**
 * Defers every consenting voter without which a quorum is left that has all committed entries.
 * Learners are not deferred, because they are trying to catch up.
 */
export function deferFollowers(core: Core): void {
  const { leaderState, log, self } = core
  if (leaderState?.transferTo !== 0 || !mayChangeConfiguration(core) || isBatchFull(core)) return
  const keepsUp = (voter: ReplicaId): boolean => {
    const progress = leaderState.progress.get(voter)
    return progress ? !isDeferred(progress) && progress.match >= log.commit : voter === self
  }
  for (const [replica, progress] of leaderState.progress) {
    if (!progress.consentsToDeferral || progress.state !== 'replicate') continue
    if (isDeferred(progress) || !log.configurations.isVoter(replica)) continue
    if (isQuorum(log.configurations.voterSets, (voter) => voter !== replica && keepsUp(voter)))
      progress.deferredAfter = log.last
  }
}

export function releaseFollowers({ leaderState }: Core): void {
  if (leaderState === undefined) return
  for (const progress of leaderState.progress.values()) progress.deferredAfter = NOT_DEFERRED
}

export function defersFollowers({ leaderState }: Core): boolean {
  if (leaderState === undefined) return false
  for (const progress of leaderState.progress.values()) if (isDeferred(progress)) return true
  return false
}

export function handleConsent({ leaderState }: Core, from: ReplicaId, consents: boolean): void {
  const progress = leaderState?.progress.get(from)
  if (progress === undefined) return
  progress.consentsToDeferral = consents
  if (!consents) progress.deferredAfter = NOT_DEFERRED
}

/** Deferred entries must leave before they are evicted, or they would be read back from disk. */
export const isBatchFull = ({ log, options }: Core): boolean =>
  2 * log.bytesInMemory > options.tailBytesMax
