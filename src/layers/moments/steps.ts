import type { Content } from '../../base/protocol/backup/records.ts'
import type { SourceMoment } from '../../base/protocol/backup/standby.ts'
import { equalBytes } from '../../base/protocol/bytes.ts'
import {
  PART_OPERATIONS_MAX,
  TRANSACTION_BYTES_MAX,
  TRANSACTION_GROUPS_MAX
} from '../../base/protocol/limits.ts'
import type { Section } from '../../base/protocol/redis/databases.ts'
import { NO_PAGES, type PageChange, pageChangesSize } from '../../base/protocol/redis/pages.ts'
import { toByteString } from '../../client/redis/byte-string.ts'
import type { Batches } from './merge.ts'

/** The last record of a key within a step. */
export interface StepWrite {
  readonly key: Uint8Array
  /** Undefined deletes the key. Of a page set, it matters only whether its id is empty. */
  readonly content: Content | undefined
  /** The revision in the source, which orders the writes of one partition. */
  readonly revision: number
  /** The key whose pages, as they were before the step, `pages` change. Without it they are new. */
  readonly pagesFrom?: Uint8Array | undefined
  readonly pages: readonly PageChange[]
}

/** Deletes the keys that a section of a Redis database had before the step. */
export interface StepFlush {
  readonly section: Section
  /** The source's partition, and how many the source has. */
  readonly partition: number
  readonly partitions: number
}

/** Everything that has changed between the previous step and a moment. It needs no source. */
export interface Step extends SourceMoment {
  /** At most one for each key, and no more than fit into a transaction. Their order matters. */
  readonly writes: readonly StepWrite[]
  readonly flushes: readonly StepFlush[]
  /** Whether further steps are needed to reach the moment. */
  readonly isPartial: boolean
}

export interface Size {
  readonly writes: number
  readonly bytes: number
}

/** No step is larger, unless it has only one stamp. */
export const STEP_SIZE: Size = { writes: 8_192, bytes: 2 * 1024 * 1024 }
/** It leaves room for the cursor. */
export const TRANSACTION_SIZE: Size = {
  writes: PART_OPERATIONS_MAX - 1,
  bytes: TRANSACTION_BYTES_MAX
}

/**
 * A transaction has a cost for each partition. But a larger one outlives V8's young generation in
 * every process, and a flush must store more of its intents.
 */
const STEP_WRITES = { min: 2_048, perPartition: 32 }

/** An upper bound of what a write's encoding adds to its keys and values. */
const WRITE_OVERHEAD_BYTES = 48

export function bytesOfWrite({ key, content, pagesFrom, pages }: StepWrite): number {
  const value = (content?.value.length ?? 0) + (content?.attributes?.contentEncoding?.length ?? 0)
  const keys = key.length + (pagesFrom?.length ?? 0)
  return WRITE_OVERHEAD_BYTES + keys + value + pageChangesSize(pages)
}

export const bytesOfWrites = (writes: readonly StepWrite[]): number =>
  writes.reduce((sum, write) => sum + bytesOfWrite(write), 0)

export const deletionOf = (key: Uint8Array, revision = 0): StepWrite => ({
  key,
  content: undefined,
  revision,
  pages: NO_PAGES
})

export const isRename = ({ key, pagesFrom }: StepWrite): boolean =>
  pagesFrom !== undefined && !equalBytes(pagesFrom, key)

/** One write with the effect of two writes of a key. The second must not be a rename. */
function joined(first: StepWrite | undefined, second: StepWrite): StepWrite {
  if (first === undefined || second.pagesFrom === undefined) return second
  return { ...second, pagesFrom: first.pagesFrom, pages: first.pages.concat(second.pages) }
}

/** Writes a collection in parts, each of which adds pages to the one before. */
export async function* withPages(write: StepWrite, all: Batches<PageChange>): Batches<StepWrite> {
  yield [{ ...write, pages: NO_PAGES }]
  for await (const pages of all) yield [{ ...write, pagesFrom: write.key, pages }]
}

/** Packs writes into at least one piece. Only adjacent writes may have the same key. */
export async function* piecesOf(
  batches: Batches<StepWrite>,
  size: Size
): AsyncGenerator<Pick<Step, 'writes' | 'isPartial'>> {
  let [writes, bytes]: [StepWrite[], number] = [[], 0]
  for await (const batch of batches) {
    for (const write of batch) {
      const own = bytesOfWrite(write)
      if (writes.length >= size.writes || (writes.length > 0 && bytes + own > size.bytes)) {
        yield { writes, isPartial: true }
        writes = []
        bytes = 0
      }
      const last = write.pagesFrom && writes.at(-1)
      writes.push(last && equalBytes(last.key, write.key) ? joined(writes.pop(), write) : write)
      bytes += own
    }
  }
  yield { writes, isPartial: false }
}

/** Joins small consecutive steps, so that fewer transactions write them. */
export async function* joinSteps(steps: AsyncIterable<Step>): AsyncGenerator<Step> {
  const writes = new Map<string, StepWrite>()
  let [last, bytes]: [Step | undefined, number] = [undefined, 0]
  function* end(): Generator<Step> {
    if (last !== undefined) yield { ...last, writes: [...writes.values()].sort(byRevision) }
    writes.clear()
    last = undefined
    bytes = 0
  }
  for await (const step of steps) {
    const own = bytesOfWrites(step.writes)
    const isAlone = step.isPartial || step.flushes.length > 0 || step.writes.some(isRename)
    const isFull = writes.size + step.writes.length > STEP_SIZE.writes
    if (isAlone || isFull || bytes + own > STEP_SIZE.bytes) yield* end()
    if (isAlone) {
      yield step
      continue
    }
    for (const write of step.writes) {
      const name = toByteString(write.key)
      writes.set(name, joined(writes.get(name), write))
    }
    last = step
    bytes += own
  }
  yield* end()
}

export const byRevision = (a: StepWrite, b: StepWrite): number => a.revision - b.revision

/** In a very large cluster, the limit on a transaction's partitions comes first. */
export const transactionSizeOf = (partitions: number): Size =>
  partitions <= TRANSACTION_GROUPS_MAX
    ? TRANSACTION_SIZE
    : { ...TRANSACTION_SIZE, writes: TRANSACTION_GROUPS_MAX - 1 }

/** The size that a standby with so many partitions writes fastest. */
export function stepSizeOf(partitions: number): Size {
  const wanted = Math.max(STEP_WRITES.min, STEP_WRITES.perPartition * partitions)
  const writes = Math.min(wanted, STEP_SIZE.writes, transactionSizeOf(partitions).writes)
  return { ...STEP_SIZE, writes }
}
