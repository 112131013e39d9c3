import type { Raft } from '../../raft/raft.ts'
import type { Ready } from '../../raft/types.ts'
import { EntriesDamaged } from '../../storage/errors.ts'

/**
 * Like `raft.ready`, but goes on if `onFault` compacts the log past a damaged record. Raft has
 * handed out nothing yet when it fails to read entries for a follower, which then gets a snapshot.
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
