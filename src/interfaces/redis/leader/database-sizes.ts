import type { Logger } from '../../../base/platform/logger.ts'
import type { KeyRange } from '../../../base/platform/state-store.ts'
import { utf8 } from '../../../base/protocol/bytes.ts'
import { type GroupId, partitionOfGroup } from '../../../base/protocol/ids.ts'
import { spanOfPrefix } from '../../../base/protocol/reads/scan.ts'
import { DATABASES } from '../../../base/protocol/redis/databases.ts'
import { homePrefix, type KeyLayout, OVERSIZED_ADVICE } from '../../../client/redis/key-layout.ts'
import type { DatabaseSize } from '../../../client/redis/messages.ts'
import type { NodeReplicas } from '../../../core/replication/node-replicas.ts'
import { ALL_PAGES_SPAN } from '../../../core/state/redis/pages.ts'
import { dataSpan } from '../../../core/state/rows/row-keys.ts'

export interface SizeDeps {
  readonly nodeReplicas: NodeReplicas
  readonly logger: Logger
  /** A database above this size is reported as too large for one partition. */
  readonly databaseBytesMax: number
  estimateBytes(group: GroupId, range: KeyRange, done: (bytes: number) => void): void
}

const REMINDER_MS = 3_600_000

/** Estimates the disk space of the databases whose home partitions this node leads. */
export class DatabaseSizes {
  /** The latest estimates, by database. */
  readonly sizes = new Map<number, DatabaseSize>()
  readonly #deps: SizeDeps
  readonly #warnedAt = new Map<number, number>()

  constructor(deps: SizeDeps) {
    this.#deps = deps
  }

  /** Updates `sizes`, and warns about each database that has outgrown its partition. */
  update(layout: KeyLayout, now: number): void {
    for (let database = 0; database < DATABASES; database++) {
      const group = layout.homeGroup(database)
      const isSingle = !layout.isUnset(database) && !layout.isSpread(database)
      if (!isSingle || !this.#deps.nodeReplicas.get(group)?.isLeader) this.sizes.delete(database)
      else {
        this.measure(database, group, (size) => {
          this.sizes.set(database, size)
          if (size.isOversized) this.#warn(database, group, size.bytes, now)
        })
      }
    }
  }

  /**
   * Estimates the database's disk space. The pages of large values are not grouped by database, so
   * all pages in the partition are counted.
   */
  measure(database: number, group: GroupId, done: (size: DatabaseSize) => void): void {
    const deps = this.#deps
    const [gte, lt] = dataSpan(spanOfPrefix(utf8(homePrefix(database))))
    deps.estimateBytes(group, { gte, lt }, (keyBytes) => {
      deps.estimateBytes(group, ALL_PAGES_SPAN, (pageBytes) => {
        const bytes = keyBytes + pageBytes
        done({ bytes, isOversized: bytes > deps.databaseBytesMax })
      })
    })
  }

  #warn(database: number, group: GroupId, bytes: number, now: number): void {
    if (now - (this.#warnedAt.get(database) ?? Number.NEGATIVE_INFINITY) < REMINDER_MS) return
    this.#warnedAt.set(database, now)
    const fields = { database, partition: partitionOfGroup(group), bytes, advice: OVERSIZED_ADVICE }
    this.#deps.logger.log('warn', 'redis database has outgrown its partition', fields)
  }
}
