import { assert } from '../../../src/base/platform/assert.ts'
import { decodeConfiguration } from '../../../src/core/raft/codec.ts'
import type {
  Configuration,
  Entry,
  HardState,
  Index,
  RaftStart,
  Ready,
  SnapshotMetadata,
  StableLog,
  Term
} from '../../../src/core/raft/types.ts'

export type Records = Pick<Ready, 'reset' | 'entries' | 'hardState'>

/** An in-memory log. Each replica has two: the written log, and the durable one. */
export class LogImage implements StableLog {
  hardState: HardState
  snapshot: SnapshotMetadata
  list: Entry[] = []

  constructor(hardState: HardState, snapshot: SnapshotMetadata) {
    this.hardState = hardState
    this.snapshot = snapshot
  }

  get last(): Index {
    return this.snapshot.index + this.list.length
  }

  copy(): LogImage {
    const image = new LogImage(this.hardState, this.snapshot)
    image.list = [...this.list]
    return image
  }

  write({ reset, entries, hardState }: Records): void {
    if (reset !== undefined) {
      this.snapshot = reset
      this.list = []
    }
    const first = entries[0]
    if (first !== undefined) {
      assert(first.index > this.snapshot.index && first.index <= this.last + 1, 'the log has a gap')
      this.list.length = first.index - this.snapshot.index - 1
      for (const entry of entries) {
        assert(entry.index === this.last + 1, 'entries must be consecutive')
        this.list.push(entry)
      }
    }
    if (hardState !== undefined) this.hardState = hardState
  }

  compact(snapshot: SnapshotMetadata): void {
    if (snapshot.index <= this.snapshot.index) return
    this.list = this.list.filter((entry) => entry.index > snapshot.index)
    this.snapshot = snapshot
  }

  /** Returns 0 if the entry is not in the log. */
  term(index: Index): Term {
    if (index === this.snapshot.index) return this.snapshot.term
    return this.list[index - this.snapshot.index - 1]?.term ?? 0
  }

  entries(from: Index, to: Index, bytesMax: number): readonly Entry[] {
    const found: Entry[] = []
    let bytes = 0
    for (const entry of this.list) {
      if (entry.index < from || entry.index >= to) continue
      bytes += entry.data.length
      if (found.length > 0 && bytes > bytesMax) break
      found.push(entry)
    }
    return found
  }

  start(applied: Index, stable: StableLog): RaftStart {
    const termRuns: [Index, Term][] = []
    const configurations: [Index, Configuration][] = []
    for (const { index, term, kind, data } of this.list) {
      if (termRuns.at(-1)?.[1] !== term) termRuns.push([index, term])
      if (kind === 'configuration') configurations.push([index, decodeConfiguration(data)])
    }
    const { hardState, snapshot, last: lastIndex } = this
    return { hardState, snapshot, termRuns, lastIndex, configurations, applied, stable }
  }
}
