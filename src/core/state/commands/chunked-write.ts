import { Malformed } from '../../../base/protocol/bytes.ts'
import type { Operation } from '../../../base/protocol/commands/command.ts'
import type { LaterRevisions } from '../../../base/protocol/commands/result.ts'
import { constant, type ValueOf, varint } from '../../../base/protocol/encoding/layout.ts'
import { struct } from '../../../base/protocol/encoding/struct.ts'
import { HASH_BYTES } from '../../../base/protocol/keys/record.ts'
import type { StoreChunks } from '../../../base/protocol/redis/operations.ts'
import type { HistoryDeps } from '../history/partition-history.ts'
import { type CommandContext, type Keys, NO_LATER_REVISIONS } from '../keys/keys.ts'
import { CHUNK } from '../redis/chunks.ts'
import { StateDamaged } from '../rows/damage.ts'
import { hasValidHash, recordHash, sealedRow } from '../rows/record-hash.ts'
import { chunkKey } from '../rows/row-keys.ts'

/** The write whose chunks are being applied. */
export type PendingChunks = ValueOf<typeof STAMPED_CHUNKS>
const PENDING_FIELDS = {
  /** The number of chunks that are left. Their rows are numbered down from this to 1. */
  count: varint,
  /**
   * The time of the write's evaluation, its counter value and its stamp. All its changes get these.
   */
  time: varint,
  number: varint
}
const STAMPED_CHUNKS = struct(PENDING_FIELDS, { stamp: varint })
const UNSTAMPED_CHUNKS = struct(PENDING_FIELDS, { stamp: constant<number>(0) })
export const pendingChunks = (hasStamp: boolean) => (hasStamp ? STAMPED_CHUNKS : UNSTAMPED_CHUNKS)

interface ChunkTables extends Pick<HistoryDeps, 'group' | 'table' | 'hash' | 'stamps'> {
  readonly keys: Keys
}

/**
 * A committed Redis write that is applied over several entries, so that it holds up neither the
 * event loop nor the other partitions of its log. While it is pending, the keys match no point in
 * time.
 */
export class ChunkedWrite {
  readonly #tables: ChunkTables
  #pending: PendingChunks | undefined

  constructor(tables: ChunkTables, pending: PendingChunks | undefined) {
    this.#tables = tables
    this.#pending = pending
  }

  get pending(): PendingChunks | undefined {
    return this.#pending
  }

  /** Requires: no write is pending. */
  begin({ chunks, time }: StoreChunks, number: number): void {
    const { table, hash, stamps } = this.#tables
    for (const [at, chunk] of chunks.entries()) {
      const rowKey = chunkKey(chunks.length - at)
      const row = sealedRow(rowKey, [chunk])
      hash.add(recordHash(row))
      table.set(rowKey, row)
    }
    if (chunks.length > 0)
      this.#pending = { count: chunks.length, time, number, stamp: stamps.applied }
  }

  /** Throws StateDamaged. */
  applyNext(current: CommandContext): LaterRevisions {
    if (this.#pending === undefined) return NO_LATER_REVISIONS
    const { group, table, hash, keys, stamps } = this.#tables
    const { count, time, number, stamp } = this.#pending
    const rowKey = chunkKey(count)
    const row = table.get(rowKey)
    if (row === undefined) throw new StateDamaged(group, 'a chunk of a large write is missing')
    const { writes, pages } = CHUNK.decode(row.subarray(HASH_BYTES))
    const context = { ...current, time, number }
    let later = NO_LATER_REVISIONS
    stamps.applyAt(stamp, () => {
      later = keys.applyEvaluated(writes, context)
      for (const [pageSet, changes] of pages) keys.pages.change(pageSet, changes)
    })
    hash.remove(recordHash(row))
    table.set(rowKey, undefined)
    this.#pending = count === 1 ? undefined : { count: count - 1, time, number, stamp }
    return later
  }
}

/** Locks are still renewed, and waiting Redis requests are answered, so that neither expires. */
export function runsBesideChunks(operation: Operation): boolean {
  if (operation.type === 'store-batch')
    return operation.reads.length + operation.writes.length === 0
  return operation.type === 'apply-chunk' || operation.type === 'renew'
}

/** Throws Malformed. */
export function checkChunkRow(rowKey: Uint8Array, row: Uint8Array): void {
  if (!hasValidHash(rowKey, row)) throw new Malformed('a chunk does not match its hash')
  CHUNK.decode(row.subarray(HASH_BYTES))
}
