import type { PurgeBackup } from '../../../base/protocol/backup/operation.ts'
import { CUT_ROW, type OpenBackup, originalKey, savedKey } from '../../state/backup/rows.ts'
import type { WriteBackCache } from '../../storage/cache/write-back-cache.ts'
import { leaderCommand, type ReplyContent } from '../commands.ts'
import type { Replica } from '../replica.ts'
import type { ReplicaHost } from '../replica-host.ts'

const ROWS_MAX = 256
/** The most groups that are purged at a time. A backup ends in all partitions at once. */
const PURGES_MAX = 8
/**
 * An empty purge. It only commits the current time, so that overdue leases of backups and restores
 * expire.
 */
const END_LEASES: PurgeBackup = { type: 'purge-backup', position: 0, rows: [], isLast: false }

/**
 * Deletes the old row versions that were saved for a backup once that backup has ended. Covers the
 * groups that this node leads.
 */
export class BackupPurger {
  readonly #host: ReplicaHost
  readonly #cache: WriteBackCache
  readonly #onFault: (fault: Error) => void
  readonly #busy = new Set<Replica>()
  /**
   * The key at which each purge continues, so that it need not scan over the rows already deleted.
   */
  readonly #resumeFrom = new WeakMap<OpenBackup, Uint8Array>()

  constructor(host: ReplicaHost, cache: WriteBackCache, onFault: (fault: Error) => void) {
    this.#host = host
    this.#cache = cache
    this.#onFault = onFault
  }

  /** Call a few times a second. A purge that fails is repeated by a later tick. */
  tick(): void {
    for (const replica of this.#host.replicas()) {
      if (this.#busy.size >= PURGES_MAX) return
      if (!replica.mayServe || !replica.raft.committedInTerm || this.#busy.has(replica)) continue
      const { backups, restores, time } = replica.state
      // Purge a backup only once its lease has expired by the state machine's time. Until then,
      // writes can still save rows for it.
      const ended = backups.all.find(({ expiresAt }) => expiresAt <= time)
      const now = replica.clock.peek()
      const isDue = backups.all.some(({ expiresAt }) => expiresAt <= now)
      if (ended !== undefined) this.#purge(replica, ended)
      else if (isDue || restores.hasAbandonedPages(now)) this.#propose(replica, END_LEASES)
    }
  }

  #purge(replica: Replica, backup: OpenBackup): void {
    const { position } = backup
    this.#busy.add(replica)
    const gte = this.#resumeFrom.get(backup) ?? savedKey(position, CUT_ROW)
    const range = { gte, lt: savedKey(position + 1, CUT_ROW) }
    const options = { range, limit: ROWS_MAX }
    this.#cache.readRange(replica.group, options, (fault, { entries, next }) => {
      if (fault !== undefined) this.#onFault(fault)
      if (this.#host.isStopped) return
      const rows = entries.slice(0, ROWS_MAX).map(([key]) => originalKey(key))
      const rest = entries[ROWS_MAX]?.[0] ?? next
      const purge = { type: 'purge-backup', position, rows, isLast: rest === undefined } as const
      if (replica.damage !== undefined) this.#busy.delete(replica)
      else this.#propose(replica, purge, () => this.#resumeFrom.set(backup, rest ?? gte))
    })
  }

  #propose(replica: Replica, operation: PurgeBackup, onApplied?: () => void): void {
    this.#busy.add(replica)
    const respond = ({ outcome }: ReplyContent): void => {
      this.#busy.delete(replica)
      if (outcome === 'ok') onApplied?.()
    }
    replica.mutate(leaderCommand(operation), { respond, isExpired: () => false })
  }
}
