import { unlessMalformed } from '../../../base/protocol/bytes.ts'
import type { LogId } from '../../../base/protocol/ids.ts'
import type { Raft } from '../../raft/raft.ts'
import type { Guest, LogLayout } from '../../state/log/log-layout.ts'
import { META_KEY } from '../../state/rows/row-keys.ts'
import { decodeMeta, logPositionOf, type Meta } from '../../state/saved-state/meta.ts'
import type { FlushedRows } from '../../storage/cache/flushed-rows.ts'

/**
 * Which meta rows a partition may have, so that all partitions of its log are at one entry. A valid
 * hash is not enough, because the loss of a block uncovers older versions of its rows.
 */
export interface MetaRule {
  accepts(own: Meta): boolean
  /** Returns the meta row to store, if the partition may take the state of another replica. */
  adopt(other: Meta): Meta | undefined
}

/** A guest must be at the index that its host has stored for it. */
export function guestRule(log: LogId, layout: LogLayout, guest: Guest): MetaRule {
  const accepts = ({ role, index }: Meta): boolean => role === 'guest' && index === guest.index
  const copy = guest === layout.guests.at(-1) ? { log, layout } : undefined
  return { accepts, adopt: (other) => (accepts(other) ? { ...other, copy } : undefined) }
}

/**
 * A host may be at any entry from which the local log continues, if its guests are the same there.
 * `copy` is the layout that the last guest has stored.
 */
export function hostRule(
  raft: Pick<Raft, 'term'> & { readonly status: Pick<Raft['status'], 'firstIndex'> },
  copy: LogLayout | undefined
): MetaRule {
  const guestsOf = (layout: LogLayout | undefined): string =>
    (layout?.guests ?? []).map(({ group, index }) => `${group}@${index}`).join()
  return {
    accepts: (own) => {
      const { index } = logPositionOf(own)
      if (own.role === 'guest' || index + 1 < raft.status.firstIndex) return false
      if (copy === undefined || guestsOf(own.role) === guestsOf(copy)) return true
      return ((own.role?.epoch ?? 0) - copy.epoch || index - copy.applied.index) > 0
    },
    adopt: (other) => {
      const { role } = other
      const { index, term } = logPositionOf(other)
      if (role === 'guest' || guestsOf(role) !== guestsOf(copy)) return undefined
      // This node may have to apply a split itself, as one of the majority of the new log.
      const flushed = copy?.applied.index ?? raft.status.firstIndex - 1
      const skipsSplit = (role?.lastSplit.index ?? 0) > flushed
      return raft.term(index) === term && !skipsSplit ? other : undefined
    }
  }
}

export function flushedMeta(rows: FlushedRows): Meta | undefined {
  return rows.isCurrent ? readableMeta(rows.get(META_KEY)?.value) : undefined
}

export function readableMeta(bytes: Uint8Array | undefined): Meta | undefined {
  return unlessMalformed(() => bytes && decodeMeta(bytes))
}
