import { partitionOf } from '../../base/protocol/keys/partitioning.ts'
import { type Cluster, partitionsOf, readRecord } from '../moments/cluster.ts'
import type { StepWrite } from '../moments/steps.ts'
import type { CopiedWrite } from './copied-writes.ts'

type Put = Pick<StepWrite, 'key' | 'revision'>

/** Keeps the revisions of one transaction equal, even if the pieces of a step divide it. */
export class DividedStep {
  readonly #standby: Cluster
  /** The last put of each of the standby's partitions. */
  readonly #lastPuts = new Map<number, Put>()

  constructor(standby: Cluster) {
    this.#standby = standby
  }

  /** Prepares the next piece. The one before must have been written. */
  async continueWith(piece: readonly StepWrite[]): Promise<readonly CopiedWrite[]> {
    const revisions = new Map<Put, number | undefined>()
    const writes: CopiedWrite[] = []
    for (const write of piece) {
      const last = this.#lastPuts.get(this.#partitionOf(write))
      const isContinued = last?.revision === write.revision
      if (isContinued && !revisions.has(last))
        revisions.set(last, (await readRecord(this.#standby, last.key))?.revision)
      writes.push(isContinued ? { ...write, ownRevision: revisions.get(last) } : write)
    }
    for (const write of piece) {
      if (write.content === undefined) continue
      // A view of the key would keep the piece's values in memory.
      const last = { key: new Uint8Array(write.key), revision: write.revision }
      this.#lastPuts.set(this.#partitionOf(write), last)
    }
    return writes
  }

  #partitionOf({ key }: Put): number {
    return partitionOf(key, partitionsOf(this.#standby))
  }
}
