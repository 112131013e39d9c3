import { probe } from '../../../base/platform/code-probe.ts'
import type { Index } from '../../raft/types.ts'
import { runUnlessDamaged } from '../../state/rows/damage.ts'

export interface PendingRead {
  run(): void
  /** Called instead of `run` if this replica cannot serve the read. */
  fail(): void
  /** See `Responder.isExpired`. An expired read may be dropped without `run` or `fail`. */
  isExpired(now: number): boolean
}

interface ApplyWait {
  readonly index: Index
  readonly read: PendingRead
}

/** The reads that wait until a log has applied an index, or its leader has committed an entry. */
export class ApplyWaits {
  /** In ascending order of index. */
  #awaitingApply: ApplyWait[] = []
  #awaitingCommit: PendingRead[] = []

  /** Runs `read` once `index` is applied. The index must not be applied yet. */
  untilApplied(index: Index, read: PendingRead): void {
    let at = this.#awaitingApply.length
    while (at > 0 && (this.#awaitingApply[at - 1]?.index ?? 0) > index) at--
    this.#awaitingApply.splice(at, 0, { index, read })
  }

  /**
   * Holds `read` until the leader commits an entry of its own term. Before that, its commit index
   * may be lower than the group's.
   */
  untilCommitted(read: PendingRead): void {
    this.#awaitingCommit.push(read)
  }

  dropExpired(now: number): void {
    if (this.#awaitingApply.length > 0) {
      this.#awaitingApply = this.#awaitingApply.filter(({ read }) => !read.isExpired(now))
    }
    if (this.#awaitingCommit.length > 0)
      this.#awaitingCommit = this.#awaitingCommit.filter((read) => !read.isExpired(now))
  }

  onApplied(index: Index): void {
    let count = 0
    while (count < this.#awaitingApply.length && (this.#awaitingApply[count]?.index ?? 0) <= index)
      count++
    if (count > 0) for (const { read } of this.#awaitingApply.splice(0, count)) runRead(read)
  }

  failAll(): void {
    this.releaseCommitWaiters(false)
    for (const { read } of this.#awaitingApply.splice(0)) read.fail()
  }

  /**
   * Releases the reads held by `untilCommitted`. Runs them if the leader has committed an entry in
   * its term (`inTerm`), and fails them otherwise.
   */
  releaseCommitWaiters(inTerm: boolean): void {
    if (this.#awaitingCommit.length === 0) return
    const reads = this.#awaitingCommit
    this.#awaitingCommit = []
    probe('replication: reads wait for the first commit of a term')
    for (const read of reads) {
      if (inTerm) read.run()
      else read.fail()
    }
  }
}

/** A damaged row must not keep the reads of other groups from running. */
export function runRead(read: PendingRead): void {
  if (!runUnlessDamaged(() => read.run())) read.fail()
}
