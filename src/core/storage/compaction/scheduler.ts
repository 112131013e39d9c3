import { probe } from '../../../base/platform/code-probe.ts'
import { type Coroutine, spawn } from '../../../base/platform/coroutine.ts'
import { awaitDiskOr, type DiskFault } from '../../../base/platform/disk.ts'
import type { KeyRange, StateStore } from '../../../base/platform/state-store.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { DiskLevel } from '../../../base/protocol/limits.ts'
import { ALL_STATES, groupRange, KEY_INDEX_PREFIX, prefixRange } from '../layout/store-keys.ts'
import { findSliceEnd } from './slices.ts'
import { StaleData } from './stale-data.ts'

type Store = Pick<StateStore, 'estimateBytes' | 'compact' | 'deleteObsoleteFiles'>

const MIB = 1024 * 1024

interface Policy {
  readonly checkMs: number
  /** A pass begins when the stale data exceeds `bytesMin` plus this fraction of the live data. */
  readonly ratio: number
  readonly bytesMin: number
  /** The pause after each slice, relative to the time that its compaction took. */
  readonly pauseFactor: number
}

const POLICIES = {
  quiet: { checkMs: 5_000, ratio: 0.2, bytesMin: 8 * MIB, pauseFactor: 1 },
  busy: { checkMs: 5_000, ratio: 0.2, bytesMin: 64 * MIB, pauseFactor: 4 },
  low: { checkMs: 1_000, ratio: 0, bytesMin: MIB / 16, pauseFactor: 0 }
} satisfies Record<string, Policy>

/** A node that changes more than this many bytes per ms, or 1 MB per second, counts as busy. */
const BUSY_BYTES_PER_MS = 1_000
/**
 * From this rate on, LevelDB compacts by itself every few minutes, which drops overwritten rows.
 * They are left to it until the rate has been lower for `pauseMs`.
 */
const STEADY_WRITES = { bytesPerMs: 100, pauseMs: 60_000 } as const
/** A slice that takes longer has mostly waited for LevelDB's own compactions. */
const SLICE_MS_MAX = 2_000
/** A disk that is short of space looks for obsolete files this often. */
const OBSOLETE_CHECK_MS = 5_000
/** Two ranges are compacted as one if less than a table lies between them. */
const GAP_BYTES_MAX = 2 * MIB

/**
 * Returns the disk space of deleted and replaced rows. LevelDB drops such a row only when it
 * rewrites the row's file, which may never happen. Once enough stale data has accumulated, a pass
 * compacts its ranges in slices, with pauses in between.
 */
export class CompactionScheduler {
  readonly stale = new StaleData()
  /** The size of all rows on disk at the latest check, or Infinity before the first. */
  storedBytes = Number.POSITIVE_INFINITY
  readonly #store: Store
  readonly #separatedBytes: (range: KeyRange) => number
  readonly #onFault: (fault: DiskFault) => void
  /** The live bytes of groups that were counted but not yet compared with their size on disk. */
  readonly #measured = new Map<GroupId, number>()
  /** The ranges that the current pass has yet to compact. */
  readonly #pass: KeyRange[] = []
  /**
   * What this process has not compacted yet. A low disk works through it between passes, because
   * compression can hide the stale data of earlier processes from `onMeasured`.
   */
  readonly #unvisited: KeyRange[] = [ALL_STATES]
  /** What `purge` has yet to compact. */
  readonly #unpurged: KeyRange[] = []
  #policy: Policy = POLICIES.quiet
  #isWorking = false
  #now = 0
  #resumeAt = 0
  #steadyUntil = Number.NEGATIVE_INFINITY
  #obsoleteCheckAt = Number.NEGATIVE_INFINITY
  #lastCheck = { at: Number.NEGATIVE_INFINITY, changedBytes: 0 }

  /**
   * `separatedBytes` tells how much of a group's live data is in value files instead of `store`.
   */
  constructor(
    store: Store,
    onFault: (fault: DiskFault) => void,
    separatedBytes: (range: KeyRange) => number = () => 0
  ) {
    this.#separatedBytes = separatedBytes
    this.#store = store
    this.#onFault = onFault
  }

  /** Reveals the stale data that earlier processes left in `group`. */
  onMeasured(group: GroupId, liveBytes: number): void {
    this.#measured.set(group, liveBytes)
  }

  /** Compacts the whole store, between the passes. */
  purge(): void {
    this.#unpurged.push({ gte: Uint8Array.of(0), lt: ALL_STATES.lt })
  }

  get isPurging(): boolean {
    return this.#unpurged.length > 0 || this.#isWorking
  }

  /** Call a few times a second. A `full` disk has no space to rewrite files. */
  tick(now: number, level: DiskLevel): void {
    this.#now = now
    if (level !== 'ok' && !this.#isWorking) this.#deleteObsoleteFiles()
    if (this.#isWorking || level === 'full') return
    const { at, changedBytes } = this.#lastCheck
    if (now - at >= (level === 'low' ? POLICIES.low : POLICIES.quiet).checkMs) {
      const bytesPerMs = (this.stale.changedBytes - changedBytes) / (now - at)
      if (bytesPerMs > STEADY_WRITES.bytesPerMs) this.#steadyUntil = now + STEADY_WRITES.pauseMs
      const isBusy = bytesPerMs > BUSY_BYTES_PER_MS
      this.#policy = POLICIES[level === 'low' ? 'low' : isBusy ? 'busy' : 'quiet']
      this.#lastCheck = { at: now, changedBytes: this.stale.changedBytes }
      return this.#work(this.#check())
    }
    const queues = [this.#pass, this.#unpurged, level === 'low' ? this.#unvisited : []]
    const ranges = queues.find(({ length }) => length > 0)
    if (ranges !== undefined && now >= this.#resumeAt) this.#work(this.#compactSlice(ranges))
  }

  #deleteObsoleteFiles(): void {
    const { deleteObsoleteFiles } = this.#store
    if (deleteObsoleteFiles === undefined || this.#now < this.#obsoleteCheckAt) return
    this.#obsoleteCheckAt = this.#now + OBSOLETE_CHECK_MS
    this.#work(awaitDiskOr(this.#onFault, deleteObsoleteFiles))
  }

  #work(work: Coroutine): void {
    this.#isWorking = true
    spawn(work, () => {
      this.#isWorking = false
    })
  }

  #estimate(range: KeyRange): Coroutine<number> {
    return awaitDiskOr(this.#onFault, (done) => this.#store.estimateBytes(range, done))
  }

  /** Plans a pass if there is enough stale data. */
  *#check(): Coroutine {
    const { stale } = this
    const policy = this.#policy
    this.storedBytes = yield* this.#estimate(ALL_STATES)
    if (this.#pass.length > 0 || this.storedBytes <= policy.bytesMin) return
    yield* this.#addMeasured()
    const isSteady = policy !== POLICIES.low && this.#now < this.#steadyUntil
    const bytes = isSteady ? stale.shrunkBytes : stale.bytes
    const liveBytes = Math.max(0, this.storedBytes - bytes)
    if (bytes <= policy.bytesMin + policy.ratio * liveBytes) return
    for (const range of stale.take()) {
      const storedBytes = yield* this.#estimate(range)
      if (range.bytes >= (policy.ratio / 2) * storedBytes) yield* this.#addToPass(range)
      else stale.putBack(range)
    }
  }

  *#addMeasured(): Coroutine {
    for (const [group, liveBytes] of this.#measured) {
      this.#measured.delete(group)
      const range = groupRange(group)
      const storedBytes = yield* this.#estimate(range)
      const bytes = storedBytes - Math.max(0, liveBytes - this.#separatedBytes(range))
      if (bytes > 0) this.stale.add({ ...range, bytes })
      // A mostly stale group has lost keys, whose entries in the key index may take as much.
      if (2 * bytes > storedBytes) this.stale.putBack({ ...prefixRange(KEY_INDEX_PREFIX), bytes })
    }
  }

  *#addToPass(range: KeyRange): Coroutine {
    const pass = this.#pass
    const previous = pass.at(-1)
    if (previous === undefined) return void pass.push(range)
    const gap = { gte: previous.lt, lt: range.gte }
    const hasGap = compareBytes(gap.gte, gap.lt) < 0
    if (hasGap && (yield* this.#estimate(gap)) > GAP_BYTES_MAX) pass.push(range)
    else if (compareBytes(range.lt, previous.lt) > 0)
      pass[pass.length - 1] = { gte: previous.gte, lt: range.lt }
  }

  *#compactSlice(ranges: KeyRange[]): Coroutine {
    const range = ranges.shift() as KeyRange
    const end = yield* findSliceEnd((slice) => this.#estimate(slice), range)
    if (compareBytes(end, range.lt) < 0) ranges.unshift({ gte: end, lt: range.lt })
    const startedAt = this.#now
    probe('storage: a range with stale data is compacted')
    yield* awaitDiskOr(this.#onFault, (done) => this.#store.compact(range.gte, end, done))
    const tookMs = Math.min(this.#now - startedAt, SLICE_MS_MAX)
    this.#resumeAt = this.#now + tookMs * this.#policy.pauseFactor
  }
}
