import { equalBytes } from '../bytes.ts'
import type { Work } from '../commit/transaction.ts'
import { layout, list, reject } from '../encoding/layout.ts'
import { variant } from '../encoding/union.ts'
import { type GroupId, SYSTEM_GROUP } from '../ids.ts'
import { DATA_CODEC, type DataOperation } from '../keys/operation.ts'
import { BATCH_WRITES_MAX } from '../limits.ts'

export const WRITE_BATCHES_SINCE = 8

/**
 * Single writes to partitions of one log, which run in order and independently of each other. Only
 * the *anchor*, the partition that receives the command, has its session and stores its result.
 *
 * A batch never waits for one of its writes, and reports no errors. Such a write is *skipped*
 * instead: it has no effect, and the client sends it again by itself.
 */
export interface WriteBatch {
  readonly type: 'write-batch'
  /** Undefined replaces a write that a node has skipped before the command reached the log. */
  readonly writes: readonly (BatchedWrite | undefined)[]
}

export interface BatchedWrite {
  readonly group: GroupId
  readonly operation: DataOperation
}

/** Layout: the group and the operation, or only 0 for a skipped write. */
const BATCHED_WRITE = layout<BatchedWrite | undefined>({
  size: (write) => (write === undefined ? 1 : 3 + DATA_CODEC.size(write.operation)),
  write(writer, write) {
    writer.varint(write?.group ?? SYSTEM_GROUP)
    if (write !== undefined) DATA_CODEC.write(writer, write.operation)
  },
  read(reader) {
    const group = reader.varint()
    if (group === SYSTEM_GROUP) return undefined
    const operation = DATA_CODEC.read(reader)
    reject('paged' in operation && 'a batch cannot have a put with pages')
    return { group, operation }
  }
})

export const WRITE_BATCH_CODEC = variant(31, { writes: list(BATCH_WRITES_MAX, BATCHED_WRITE) })

const NO_CHECKS = [] as const

export const workOf = ({ group, operation }: BatchedWrite): Work & { readonly group: GroupId } => ({
  group,
  checks: NO_CHECKS,
  writes: [operation]
})

/**
 * Maps the writes in order. `attempt` returns undefined to skip a write. The later writes of that
 * key are then skipped without an attempt, because they must not overtake it.
 */
export function attemptInOrder<T>(
  { writes }: WriteBatch,
  attempt: (write: BatchedWrite) => T | undefined
): (T | undefined)[] {
  const skippedKeys: Uint8Array[] = []
  return writes.map((write) => {
    if (write === undefined) return undefined
    const { key } = write.operation
    if (skippedKeys.some((skipped) => equalBytes(skipped, key))) return undefined
    const result = attempt(write)
    if (result === undefined) skippedKeys.push(key)
    return result
  })
}

/** Skips the writes that are not admitted. Returns the same batch if all are, or undefined if none. */
export function admittedOf(
  batch: WriteBatch,
  admits: (write: BatchedWrite) => boolean
): WriteBatch | undefined {
  const writes = attemptInOrder(batch, (write) => (admits(write) ? write : undefined))
  if (writes.every((write) => write === undefined)) return undefined
  return writes.every((write, i) => write === batch.writes[i]) ? batch : { ...batch, writes }
}
