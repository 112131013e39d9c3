import type { Raft } from '../../raft/raft.ts'
import type { Ready } from '../../raft/types.ts'
import { EntriesDamaged } from '../../storage/errors.ts'

/**
 * Like `raft.ready`, but survives a damaged log record. If Raft cannot read the entries for a
 * follower, `onFault` may compact the log past them, and the follower then gets a snapshot. Calling
 * `ready` again is safe, because the failed call has handed out nothing.
 */
export function nextReady(raft: Raft, deps: { onFault(fault: Error): void }): Ready | undefined {
  try {
    return raft.ready()
  } catch (error) {
    if (!(error instanceof EntriesDamaged)) throw error
    deps.onFault(error)
    if (error.index >= raft.status.firstIndex) throw error
    return nextReady(raft, deps)
  }
}
