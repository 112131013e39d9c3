import type { Random } from '../../base/platform/random.ts'
import { groupOfPartition, hex } from '../../base/protocol/ids.ts'
import type { DataOperation } from '../../base/protocol/keys/operation.ts'
import { partitionOf } from '../../base/protocol/keys/partitioning.ts'
import { spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import { prefixOfSection, sectionOfKey } from '../../base/protocol/redis/databases.ts'
import { toByteString } from '../../client/redis/byte-string.ts'
import { type Cluster, partitionsOf, storedKeys } from '../moments/cluster.ts'
import type { Batches } from '../moments/merge.ts'
import { byRevision, deletionOf, type Step, type StepWrite } from '../moments/steps.ts'

export interface CopiedWrite extends StepWrite {
  /** The revision that other writes of the same transaction already have in the standby. */
  readonly ownRevision?: number | undefined
}

export interface WriteOptions {
  readonly partitions: number
  readonly random: Random
  /** Gives a revision of the source its place among those that an alignment has skipped. */
  readonly revisionOf?: ((revision: number) => number) | undefined
}

/**
 * The operations of one transaction. Layers compare the revisions of different keys, so those of a
 * partition keep the source's order, and equal ones stay equal. A new collection gets a new page
 * set, because the partition may still be sweeping the pages of an earlier copy.
 */
export function operationsOf(
  writes: readonly CopiedWrite[],
  { partitions, random, revisionOf }: WriteOptions
): DataOperation[] {
  const lastRevisions = new Float64Array(partitions).fill(-1)
  const ranks = new Int32Array(partitions).fill(-1)
  const rankOf = ({ key, revision }: StepWrite): number => {
    const partition = partitionOf(key, partitions)
    const rank = (ranks[partition] as number) + Number(revision !== lastRevisions[partition])
    lastRevisions[partition] = revision
    ranks[partition] = rank
    return rank
  }
  return writes.toSorted(byRevision).map((write): DataOperation => {
    const { key, content, pagesFrom, pages } = write
    if (content === undefined) return { type: 'delete', key }
    const { value, expiresAt } = content
    const own = content.attributes?.pageSet
    const pageSet = own && pagesFrom === undefined ? hex(random.bytes(16)) : own
    const attributes = own === undefined ? content.attributes : undefined
    // A collection may take several writes, each of which needs a higher revision.
    const revision = own ? 0 : (revisionOf?.(write.revision) ?? write.ownRevision ?? 0)
    const copied = { attributes, pagesFrom, rank: revisionOf ? 0 : rankOf(write), revision }
    return { type: 'put', key, value, paged: { expiresAt, pageSet, pages }, copied }
  })
}

/** The writes of a step, and a deletion for each other key that its flushes cover. */
export async function* withFlushedKeys(
  target: Cluster,
  { writes, flushes }: Step
): Batches<StepWrite> {
  yield writes
  if (flushes.length === 0) return
  const written = new Set(writes.map(({ key }) => toByteString(key)))
  for (const { section, partition, partitions } of flushes) {
    const children = partitionsOf(target) / partitions
    const span = spanOfPrefix(prefixOfSection(section))
    const isFlushed = (key: Uint8Array): boolean =>
      sectionOfKey(key) === section && !written.has(toByteString(key))
    for (let child = partition * children; child < (partition + 1) * children; child++) {
      for await (const keys of storedKeys(target, groupOfPartition(child), span))
        yield keys.filter(isFlushed).map((key) => deletionOf(key))
    }
  }
}
