import { probe } from '../../../base/platform/code-probe.ts'
import type { DiskFault, Done } from '../../../base/platform/disk.ts'
import {
  isLastPage,
  type KeyRange,
  readLatestPage,
  type StateStore,
  type StateView
} from '../../../base/platform/state-store.ts'
import { sum, sumOf } from '../../../base/platform/sum.ts'
import { StateDamaged } from '../../state/rows/damage.ts'
import { fetchAll } from '../disk/fetch-all.ts'
import type { FileNumber } from '../layout/reference.ts'
import {
  AFTER_ALL_KEYS,
  keyOfValueIndexKey,
  rangeAfter,
  valueIndexRange
} from '../layout/store-keys.ts'
import type { BackgroundRoom, CollectionRoom, OnBackgroundWrite } from './background-room.ts'
import type { LiveBytes } from './live-bytes.ts'
import type { RowWrite } from './offloaded-row.ts'
import { attempt, type ValueFiles } from './value-files.ts'
import type { ValueReader } from './value-reader.ts'
import type { ValueView } from './value-views.ts'

export interface CollectorDeps {
  readonly rows: StateStore
  readonly room: BackgroundRoom
  readonly files: ValueFiles
  readonly reader: ValueReader
  readonly live: LiveBytes
  readonly views: ReadonlySet<ValueView>
  /** Garbage up to this size is left alone, unless free space is scarce. */
  readonly garbageBytesMin: number
  /** Runs `work` while nothing else writes. */
  readonly exclusively: (work: (end: Done) => void, done: Done) => void
  /** Writes a batch from within `exclusively`, if it fits into `roomBytes`. */
  readonly write: (batch: readonly RowWrite[], roomBytes: number, done: OnBackgroundWrite) => void
  /** Whether a batch would store live bytes that have changed. */
  readonly hasUnsavedCounts: () => boolean
  /** Whether a repair may need values that the index of their file has lost. */
  readonly awaitsRepair: () => boolean
  readonly onDamage: (key: Uint8Array, damage: StateDamaged) => void
  readonly onFault: (fault: DiskFault) => void
}

/** The file that is being emptied. */
interface Pass {
  readonly file: FileNumber
  rest: KeyRange
  /** Whether a value had to stay, because it is damaged or the disk is full. */
  isBlocked: boolean
  /** Until then, the whole file counts as prefetched. */
  cachedUntil?: number
}

/** The moves of one step. */
interface Moves {
  readonly batch: RowWrite[]
  bytes: number
  readonly bytesMax: number
  /** How many more pages of the index it may read. Each takes a turn of the event loop. */
  pagesLeft: number
}

/** The file whose live bytes are being counted. */
interface Count {
  readonly file: FileNumber
  rest: KeyRange
}

const passOver = (file: FileNumber): Pass => ({
  file,
  rest: valueIndexRange(file),
  isBlocked: false
})

const MIB = 1024 * 1024
/** The most bytes that a step moves. Flushes wait for the step. */
const STEP_BYTES = 4 * MIB
const STEP_ROWS = 512
/**
 * The prefetches that a step has in the queue for the threads, which it shares with all requests.
 * With fewer, writes pile up behind the step until they are refused. More would starve requests.
 */
const CONCURRENT_PREFETCHES = 64
/**
 * Steps and flushes take turns, and a flush has thousands of rows under full load. So a step grows
 * by a page of STEP_ROWS for each such part by which the garbage exceeds its limit.
 */
const EXCESS_PER_GROWTH = 0.01
const STEP_PAGES_MAX = 8
/** The work of one tick, in moved bytes. A step counts at least STEP_COST_MIN. */
const TICK_BYTES = 4 * MIB
const STEP_COST_MIN = MIB / 2
/** One file is measured again this often, in case a write has not told what it replaced. */
const REMEASURE_MS = 60_000
/** A file with more values than this delays the next one in proportion. */
const REMEASURE_ROWS = 4_096
/** A node is busy if it has replaced 1 MB of values per second during this time. */
const BUSY_CHECK_MS = 5_000
const BUSY_BYTES_PER_MS = 1_000
/**
 * The garbage that may remain, as a fraction of the live bytes. With the references, the state of a
 * busy node stays below twice its live data.
 */
const GARBAGE_RATIO = { low: 1 / 32, quiet: 0.2, busy: 0.6 }
const HELD_RATIO_MAX = 1 / 32
/** Garbage that a busy node would tolerate is collected at this pace, in moved bytes per tick. */
const IDLE_TICK_BYTES = 160 * 1024
/** Deletes earn further moves, so that their space returns soon. This many per deleted byte. */
const MOVES_PER_DELETED_BYTE = 4

/**
 * Returns the space of deleted and replaced values. It moves the live values out of the file with
 * the largest share of garbage, and deletes the file once
 *
 * - the durable index lists no value in it,
 * - the batches that emptied it have left LevelDB's write-ahead log, because damage there returns
 *   the store to an earlier batch (node/store-rollback.ts), and
 * - the views that could still have a reference to it have ended.
 *
 * No other write runs between the check that a value is live and the write of its new reference.
 */
export class Collector {
  readonly #deps: CollectorDeps
  /** The emptied files, with the views that were open when they became empty. */
  readonly #emptied = new Map<FileNumber, readonly ValueView[]>()
  /** The emptied files that no rollback of the store can need. */
  readonly #settled = new Set<FileNumber>()
  #isSettling = false
  /** Files that could not be emptied. Each is retried once it has changed or been measured. */
  readonly #blocked = new Map<FileNumber, number | undefined>()
  /** The files that `purge` has neither deleted nor found to be without garbage. */
  readonly #unpurged = new Map<FileNumber, 'unmeasured' | 'has-garbage'>()
  #pass: Pass | undefined
  #count: Count | undefined
  /** The bytes of all values that were deleted or replaced. */
  #replacedBytes = 0
  /** How many bytes may be moved although the garbage is not pressing. */
  #creditBytes: number
  #isWorking = false
  #isBusy = false
  #budgetBytes = 0
  #lastCheck = { at: Number.NEGATIVE_INFINITY, replacedBytes: 0 }
  #lastMeasured = { at: Number.NEGATIVE_INFINITY, file: 0, rows: 0 }
  #now = 0

  constructor(deps: CollectorDeps) {
    this.#deps = deps
    // For what was deleted just before the start.
    this.#creditBytes = 8 * deps.garbageBytesMin
  }

  /** Call when a value of `bytes` has become garbage, other than by a move. */
  onReplaced(bytes: number, isDeleted: boolean): void {
    this.#replacedBytes += bytes
    if (isDeleted) this.#creditBytes += MOVES_PER_DELETED_BYTE * bytes
  }

  /** The garbage in the files that have been measured. */
  get garbageBytes(): number {
    const { files, live } = this.#deps
    return sumOf(files.sizes, ([file, size]) => size - (live.ofFile(file) ?? size))
  }

  /** Whether long reads keep so much space, or such scarce space, that they should hurry. */
  get isHeldUp(): boolean {
    const { live, awaitsRepair } = this.#deps
    const heldBytes = this.#isLow ? this.garbageBytes : this.#emptiedBytes
    return heldBytes > HELD_RATIO_MAX * live.total && !awaitsRepair()
  }

  get #emptiedBytes(): number {
    return sum(Array.from(this.#emptied.keys(), (file) => this.#deps.files.sizes.get(file) ?? 0))
  }

  purge(): void {
    for (const file of this.#deps.files.sizes.keys()) this.#unpurged.set(file, 'unmeasured')
  }

  get isPurging(): boolean {
    return this.#unpurged.size > 0
  }

  /** Call a few times a second. */
  tick(now: number): void {
    if (this.#deps.files.sizes.size === 0) return
    this.#now = now
    if (this.#lastMeasured.at === Number.NEGATIVE_INFINITY) this.#lastMeasured.at = now
    const { at, replacedBytes } = this.#lastCheck
    if (now - at >= BUSY_CHECK_MS) {
      this.#isBusy = this.#replacedBytes - replacedBytes > (now - at) * BUSY_BYTES_PER_MS
      this.#lastCheck = { at: now, replacedBytes: this.#replacedBytes }
    }
    this.#budgetBytes = TICK_BYTES
    if (this.#creditBytes <= 0) this.#creditBytes += IDLE_TICK_BYTES
    this.#work()
  }

  #work(): void {
    if (this.#isWorking || this.#budgetBytes <= 0) return
    const { exclusively, onFault } = this.#deps
    this.#isWorking = true
    exclusively(
      (end) => attempt(() => this.#step(end), end),
      (fault) => {
        if (fault !== undefined) return onFault(fault)
        this.#isWorking = false
        this.#work()
      }
    )
  }

  /** Throws DiskFault. */
  #step(done: Done): void {
    this.#budgetBytes -= STEP_COST_MIN
    this.#deleteEmptied()
    const unmeasured = this.#count?.file ?? this.#unmeasuredFile()
    if (unmeasured !== undefined) return this.#measure(unmeasured, done)
    // Without room for moves, only a file without live values can be deleted.
    const { bytes, movableBytes } = this.#room
    const hasRoom = bytes > 0
    // Moves return no space unless all values of their file fit.
    const leftBytes = this.#pass && this.#deps.live.ofFile(this.#pass.file)
    if (!hasRoom || (leftBytes ?? 0) > bytes) this.#pass = undefined
    const file = this.#pass?.file ?? this.#fileToCollect(movableBytes)
    if (file === undefined) return this.#idleStep(hasRoom, done)
    this.#pass ??= passOver(file)
    if (this.#mayMove(file)) this.#collect(this.#pass, done)
    else this.#rest(done)
  }

  #idleStep(hasRoom: boolean, done: Done): void {
    // A purge measures the file first, because a write does not always tell what it has replaced.
    const file = (hasRoom ? this.#fileToPurge() : undefined) ?? this.#fileToRemeasure()
    if (!this.#isBusy)
      this.#creditBytes = Math.min(this.#creditBytes, 8 * this.#deps.garbageBytesMin)
    if (file === undefined) this.#rest(done)
    else this.#measure(file, done)
  }

  /** Ends the work of this tick. */
  #rest(done: Done): void {
    const { hasUnsavedCounts, write, room } = this.#deps
    this.#budgetBytes = 0
    if (hasUnsavedCounts()) write([], room.bytes, done)
    else done(undefined)
  }

  get #room(): CollectionRoom {
    return this.#deps.room.forCollecting(this.garbageBytes)
  }

  get #isLow(): boolean {
    return this.#deps.room.level !== 'ok'
  }

  #mayMove(file: FileNumber): boolean {
    // The moves would take space, and their file could not be deleted.
    if (this.#isLow && this.#deps.awaitsRepair()) return false
    if (this.#creditBytes > 0 || this.#isLow || this.isPurging) return true
    return this.#deps.live.ofFile(file) === 0 || this.garbageBytes > this.#garbageBytesMax(true)
  }

  #deleteEmptied(): void {
    const { views, files, live, awaitsRepair } = this.#deps
    // A replica that lacks the space for a snapshot drops its state, which ends this wait.
    if (this.#emptied.size === 0 || awaitsRepair()) return
    // A full disk may lack the room for a table, and needs the space more than a rollback.
    const isFull = this.#deps.room.level === 'full'
    if (!isFull) this.#settle()
    for (const [file, earlier] of this.#emptied) {
      if (!isFull && !this.#settled.has(file)) continue
      const readers = earlier.filter((view) => views.has(view))
      if (this.#deps.room.isNearlyFull) for (const view of readers) view.expire()
      if (readers.some((view) => views.has(view))) continue
      probe('storage: a value file is deleted')
      files.remove(file)
      live.forget(file)
      this.#emptied.delete(file)
      this.#settled.delete(file)
      this.#unpurged.delete(file)
    }
  }

  #settle(): void {
    const files = [...this.#emptied.keys()].filter((file) => !this.#settled.has(file))
    if (this.#isSettling || files.length === 0) return
    this.#isSettling = true
    this.#deps.rows.compact(AFTER_ALL_KEYS, AFTER_ALL_KEYS, (fault) => {
      if (fault !== undefined) return this.#deps.onFault(fault)
      this.#isSettling = false
      for (const file of files) if (this.#emptied.has(file)) this.#settled.add(file)
    })
  }

  #unmeasuredFile(): FileNumber | undefined {
    const { files, live } = this.#deps
    return [...files.sizes.keys()].find((file) => live.ofFile(file) === undefined)
  }

  #fileToRemeasure(): FileNumber | undefined {
    const { at, rows } = this.#lastMeasured
    if (this.#now - at < REMEASURE_MS * Math.max(1, rows / REMEASURE_ROWS)) return undefined
    const all = [...this.#deps.files.sizes.keys()].filter((file) => !this.#emptied.has(file))
    const file = all.find((later) => later > this.#lastMeasured.file) ?? all[0]
    this.#lastMeasured = { at: this.#now, file: file ?? 0, rows: 0 }
    return file
  }

  #fileToPurge(): FileNumber | undefined {
    for (const [file, state] of this.#unpurged)
      if (state === 'unmeasured' && !this.#emptied.has(file)) return file
    return undefined
  }

  #fileToCollect(movableBytes: number): FileNumber | undefined {
    const { files, live, room, views } = this.#deps
    // Moves out of a file that a view keeps would only take space.
    const readers = this.#isLow && !room.isNearlyFull ? [...views] : []
    let garbageBytes = 0
    let best: { readonly file: FileNumber; readonly share: number } | undefined
    for (const [file, size] of files.sizes) {
      const bytes = live.ofFile(file)
      if (bytes === undefined || this.#emptied.has(file)) continue
      if (this.#blocked.get(file) === bytes) continue
      if (bytes === 0 && !files.isOpen(file)) return file
      if (readers.some(({ lastFile }) => file <= lastFile)) continue
      garbageBytes += size - bytes
      const share = bytes / size
      if (bytes > movableBytes) continue
      if (this.#unpurged.get(file) === 'has-garbage') return file
      if (share < (best?.share ?? 1)) best = { file, share }
    }
    if (best === undefined) return undefined
    return garbageBytes > this.#garbageBytesMax(this.#isBusy) ? best.file : undefined
  }

  /**
   * With overwrites at random, a fifth of garbage means that each value is moved twice on average,
   * and two thirds that every other value is moved once. So a busy node waits longer, as far as its
   * disk has ample room.
   */
  #garbageBytesMax(isBusy: boolean): number {
    const { live, room, garbageBytesMin } = this.#deps
    if (this.#isLow) return Math.min(GARBAGE_RATIO.low * live.total, room.garbageBytesMax)
    const roomBytes = room.bytes
    // Garbage that takes scarce room must go before new values join its file and have to be moved.
    const negligible = Math.min(garbageBytesMin, roomBytes / 16)
    const quiet = negligible + GARBAGE_RATIO.quiet * live.total
    if (!isBusy) return quiet
    const busy = 8 * garbageBytesMin + GARBAGE_RATIO.busy * live.total
    return Math.max(quiet, Math.min(busy, roomBytes / 4))
  }

  /** Counts the next values that the index lists for `file` and that their rows still refer to. */
  #measure(file: FileNumber, done: Done): void {
    const { live, reader } = this.#deps
    if (this.#count === undefined) live.beginMeasuring(file)
    const count = this.#count ?? { file, rest: valueIndexRange(file) }
    this.#count = count
    this.#readIndex(count.rest, false, (fault, entries) => {
      if (fault !== undefined) return done(fault)
      const countAll = (): void => {
        for (const [indexKey] of entries) {
          const key = keyOfValueIndexKey(indexKey)
          this.#unlessDamaged(key, () => {
            const at = reader.probableLocation(key)
            live.count(key, at?.file === file ? at.length : 0)
          })
        }
      }
      if (!attempt(countAll, done)) return
      if (file === this.#lastMeasured.file) this.#lastMeasured.rows += entries.length
      this.#budgetBytes -= (entries.length / STEP_ROWS) * TICK_BYTES
      const last = isLastPage(entries, STEP_ROWS) ? undefined : entries.at(-1)
      if (last === undefined) this.#onMeasured(file)
      else count.rest = rangeAfter(count.rest, last[0])
      done(undefined)
    })
  }

  #onMeasured(file: FileNumber): void {
    const { files, live } = this.#deps
    this.#count = undefined
    this.#blocked.delete(file)
    live.endMeasuring()
    if (!this.#unpurged.has(file)) return
    if (live.ofFile(file) === files.sizes.get(file)) this.#unpurged.delete(file)
    else this.#unpurged.set(file, 'has-garbage')
  }

  /** Moves the next values of the pass, or ends it if the index lists no more. */
  #collect(pass: Pass, done: Done): void {
    const { files, rows } = this.#deps
    const bytesMax = Math.min(STEP_BYTES, this.#room.bytes / 8)
    const moves = { batch: [], bytes: 0, bytesMax, pagesLeft: this.#stepPages() }
    const gather = (): void => this.#gather(pass, moves, done)
    files.seal(pass.file)
    // So many single reads would wait for the threads far longer than one pass over the file.
    if (moves.pagesLeft <= 2 || this.#isCached(pass) || !rows.isCold()) return gather()
    pass.cachedUntil = this.#now + BUSY_CHECK_MS
    files.prefetch(pass.file, gather)
  }

  #isCached({ cachedUntil }: Pass): boolean {
    return cachedUntil !== undefined && this.#now < cachedUntil
  }

  #stepPages(): number {
    const garbageBytes = this.garbageBytes - this.#emptiedBytes
    const excess = this.#isBusy ? garbageBytes / Math.max(1, this.#garbageBytesMax(true)) - 1 : 0
    return Math.min(STEP_PAGES_MAX, 1 + Math.floor(Math.max(0, excess) / EXCESS_PER_GROWTH))
  }

  #gather(pass: Pass, moves: Moves, done: Done): void {
    const wasCold = this.#deps.rows.isCold()
    this.#readIndex(pass.rest, !this.#isCached(pass), (fault, entries) => {
      if (fault !== undefined) return done(fault)
      const hasRoom = moves.bytesMax > 0
      pass.isBlocked ||= entries.length > 0 && !hasRoom
      if ((entries.length === 0 && moves.batch.length === 0) || !hasRoom) {
        this.#finish(pass)
        return done(undefined)
      }
      // If the reads make the store cold, the next step prefetches them.
      const mayGoOn = () => moves.bytes < moves.bytesMax && (wasCold || !this.#deps.rows.isCold())
      const addAll = (): void => {
        for (const [indexKey] of entries) if (mayGoOn()) this.#addMove(pass, indexKey, moves)
      }
      if (!attempt(addAll, done)) return
      const hasMore = --moves.pagesLeft > 0 && !isLastPage(entries, STEP_ROWS) && mayGoOn()
      if (hasMore) this.#gather(pass, moves, done)
      else this.#move(moves, done)
    })
  }

  #addMove(pass: Pass, indexKey: Uint8Array, moves: Moves): void {
    const key = keyOfValueIndexKey(indexKey)
    const isIntact = this.#unlessDamaged(key, () => {
      const value = this.#deps.reader.valueIn(pass.file, key)
      if (value !== undefined) {
        probe('storage: a live value is moved to another file')
        moves.batch.push({ key, value, wasStored: true })
        moves.bytes += value.length
      } else moves.batch.push({ key: indexKey, value: undefined, replacedBytes: 0 })
    })
    pass.isBlocked ||= !isIntact
    pass.rest = rangeAfter(pass.rest, indexKey)
  }

  #move({ batch, bytes }: Moves, done: Done): void {
    this.#budgetBytes -= Math.max(0, bytes - STEP_COST_MIN)
    this.#creditBytes = Math.max(-STEP_BYTES, this.#creditBytes - bytes)
    this.#deps.write(batch, this.#room.bytes, (fault, isWritten) => {
      if (!isWritten) {
        // The pass has gone beyond values that are still in its file.
        this.#pass = undefined
        this.#budgetBytes = 0
      }
      done(fault)
    })
  }

  /** Reads a page of the index. If the store is cold, it also fetches what the step will read. */
  #readIndex(range: KeyRange, needsValues: boolean, done: Parameters<StateView['page']>[2]): void {
    const { rows, reader } = this.#deps
    readLatestPage(rows, range, STEP_ROWS, (fault, entries) => {
      const isCold = fault === undefined && rows.isCold()
      const keys = isCold ? entries.map(([indexKey]) => keyOfValueIndexKey(indexKey)) : []
      const budget = { bytes: STEP_BYTES }
      fetchAll(
        needsValues ? keys : keys.filter((key) => !reader.hasLocation(key)),
        (key, end) => reader.prefetch(key, needsValues, budget, end),
        () => done(fault, entries),
        CONCURRENT_PREFETCHES
      )
    })
  }

  #finish({ file, isBlocked }: Pass): void {
    const { live, views } = this.#deps
    this.#pass = undefined
    if (isBlocked) {
      this.#blocked.set(file, live.ofFile(file))
      return
    }
    const readers = [...views].filter(({ lastFile }) => lastFile >= file)
    if (readers.length > 0) probe('storage: an emptied value file waits for a view')
    this.#blocked.delete(file)
    live.reset(file)
    this.#emptied.set(file, readers)
  }

  #unlessDamaged(key: Uint8Array, work: () => void): boolean {
    try {
      work()
      return true
    } catch (error) {
      if (!(error instanceof StateDamaged)) throw error
      this.#deps.onDamage(key, error)
      return false
    }
  }
}
