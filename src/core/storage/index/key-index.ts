import { probe } from '../../../base/platform/code-probe.ts'
import type { DiskFault } from '../../../base/platform/disk.ts'
import {
  isLastPage,
  type PageEntry,
  readLatestPage,
  type StateStore
} from '../../../base/platform/state-store.ts'
import { concatBytes, equalBytes } from '../../../base/protocol/bytes.ts'
import { KEY_INDEX_SINCE } from '../../../base/protocol/formats.ts'
import type { DiskLevel } from '../../../base/protocol/limits.ts'
import { keyAfter } from '../../../base/protocol/scan.ts'
import { type BlockKeys, resultUnlessDamaged, StateDamaged } from '../../state/damage.ts'
import { hasValidHash } from '../../state/record-hash.ts'
import { DATA_PREFIX } from '../../state/row-keys.ts'
import type { WriteQueue } from '../cache/write-queue.ts'
import {
  ALL_STATES,
  INDEX_PROGRESS_KEY,
  isUserKey,
  PREFIX_BYTES,
  prefixRange,
  subKeyOf,
  unusedKeyAfter
} from '../store-keys.ts'
import type { RowWrite } from '../values/offloaded-row.ts'
import type { SeparatedStore } from '../values/separated-store.ts'
import { attempt } from '../values/value-files.ts'
import { ENTRY_VALUE_BYTES, entryKeyOf, entryValueOf } from './index-keys.ts'

const STEP_ROWS = 512
const STEPS_PER_TICK = 4
/** With less free space, the start writes nothing. */
const START_FREE_BYTES_MIN = 64 * 1024
/** The progress record has the store key at which the build goes on. */
const COMPLETE = ALL_STATES.lt

interface KeyIndexDeps {
  readonly rows: StateStore
  readonly values: Pick<SeparatedStore, 'version' | 'belongsInFile'>
  readonly queue: WriteQueue
  readonly onFault: (fault: DiskFault) => void
}

/**
 * Maintains the index of the user keys of all groups (index-keys.ts), with which a short scan needs
 * one iterator instead of one per partition. Every batch gets the entries of the records that it
 * creates or deletes, so snapshots, repairs and cleanups need not know of the index.
 *
 * The entries of older records are added by a build in the background, which also moves their
 * medium values to value files. Damage is repaired by another build.
 */
export class KeyIndex {
  readonly #deps: KeyIndexDeps
  /** Where the running build or check goes on. */
  #next: Uint8Array | undefined
  #isComplete: boolean
  /** Rises with each invalidation, which outdates the step in progress. */
  #build = 0
  #stepsLeft = 0
  #isWorking = false
  /** The store may have lost entries before this start, and only its rows will be verified. */
  readonly #isDoubted: boolean

  /** Throws DiskFault. */
  constructor(deps: KeyIndexDeps) {
    const { rows } = deps
    this.#deps = deps
    const progress = rows.get(INDEX_PROGRESS_KEY)
    this.#isComplete = progress !== undefined && equalBytes(progress, COMPLETE)
    const isResumed = progress?.[0] === ALL_STATES.gte[0]
    if (!this.#isComplete) this.#next = isResumed ? progress : ALL_STATES.gte
    this.#isDoubted = progress !== undefined && !rows.verification?.isInherited
  }

  /** Call once, before any other batch is queued. */
  start(): void {
    if (!this.#isDoubted) return
    const { rows } = this.#deps
    if (rows.space().freeBytes >= START_FREE_BYTES_MIN) return this.invalidate()
    // A write could end the node. The progress record stays, so the next process must doubt it too.
    rows.verification?.revoke()
    this.#restartBuild()
  }

  stop(): void {
    this.#stepsLeft = 0
  }

  /** Whether every stored record has its entry. */
  get isComplete(): boolean {
    return this.#isComplete
  }

  /** Returns `batch` with the changes of the index. Call it just before the batch is written. */
  withEntries(batch: readonly RowWrite[]): readonly RowWrite[] {
    if (this.#deps.values.version < KEY_INDEX_SINCE) return batch
    const entries: RowWrite[] = []
    for (const { key, value, wasStored } of batch) {
      if (!isUserKey(key) || (value !== undefined && wasStored)) continue
      const entryKey = entryKeyOf(key)
      if (value !== undefined) entries.push({ key: entryKey, value: entryValueOf(entryKey) })
      else entries.push({ key: entryKey, value: undefined, replacedBytes: ENTRY_VALUE_BYTES })
    }
    return entries.length === 0 ? batch : batch.concat(entries)
  }

  /** Builds the index again, because entries may be missing. `damaged` entries are deleted. */
  invalidate(damaged: readonly Uint8Array[] = [], done?: () => void): void {
    this.#restartBuild()
    const batch = [INDEX_PROGRESS_KEY, ...damaged].map((key) => ({ key, value: undefined }))
    this.#deps.queue.write(batch, (fault) => (fault ? this.#deps.onFault(fault) : done?.()))
  }

  #restartBuild(): void {
    probe('storage: the key index is built again')
    this.#isComplete = false
    this.#next = ALL_STATES.gte
    this.#build++
  }

  /** Also replaces the block's table. That of the deepest level is compacted only after a write. */
  onDamagedBlock({ first, last }: BlockKeys): void {
    const { rows, onFault } = this.#deps
    this.invalidate([unusedKeyAfter(first)], () =>
      rows.compact(first, last, (fault) => fault && onFault(fault))
    )
  }

  /** Starts to look up the entry of every record. A missing one causes a build. */
  check(): void {
    this.#next ??= ALL_STATES.gte
  }

  /** Call a few times a second. */
  tick(level: DiskLevel): void {
    const mayWork = level === 'ok' && this.#deps.values.version >= KEY_INDEX_SINCE
    // The lookups of a check block, and are not urgent.
    const steps = this.#isComplete ? Number(!this.#deps.rows.isCold()) : STEPS_PER_TICK
    this.#stepsLeft = mayWork ? steps : 0
    this.#work()
  }

  #work(): void {
    const { queue, onFault } = this.#deps
    const from = this.#next
    if (this.#isWorking || this.#stepsLeft === 0 || from === undefined) return
    this.#isWorking = true
    this.#stepsLeft--
    const build = this.#build
    let next: Uint8Array | undefined = from
    const prepare = (write: (batch: readonly RowWrite[]) => void): void =>
      this.#readRows(from, (rows, after) => {
        const isChecking = this.#isComplete
        if (isChecking) this.#checkEntries(rows)
        next = after
        const progress = { key: INDEX_PROGRESS_KEY, value: after ?? COMPLETE }
        write(isChecking || build !== this.#build ? [] : [...this.#writesFor(rows), progress])
      })
    queue.writePrepared(prepare, (fault) => {
      if (fault !== undefined) return onFault(fault)
      this.#isWorking = false
      if (build === this.#build) {
        this.#next = next
        this.#isComplete ||= next === undefined
      }
      this.#work()
    })
  }

  /** Reads the next records of user keys, and the key at which to go on. */
  #readRows(
    from: Uint8Array,
    done: (rows: readonly PageEntry[], next: Uint8Array | undefined) => void
  ): void {
    const { rows, onFault } = this.#deps
    readLatestPage(rows, { ...ALL_STATES, gte: from }, STEP_ROWS, (fault, entries) => {
      // The store has reported the damaged block, whose rows the next attempt gets as they are.
      if (fault instanceof StateDamaged) return done([], from)
      if (fault !== undefined) return onFault(fault)
      const last = isLastPage(entries, STEP_ROWS) ? undefined : entries.at(-1)?.[0]
      done(
        entries.filter(([key]) => isUserKey(key)),
        last && nextUserKey(last)
      )
    })
  }

  #writesFor(rows: readonly PageEntry[]): RowWrite[] {
    return rows.map(([key, row]) => {
      // `withEntries` adds the entry of a record that is written again.
      if (this.#deps.values.belongsInFile(key, row) && hasValidHash(subKeyOf(key), row))
        return { key, value: row, replacedBytes: row.length }
      const entryKey = entryKeyOf(key)
      return { key: entryKey, value: entryValueOf(entryKey) }
    })
  }

  #checkEntries(records: readonly PageEntry[]): void {
    const { rows, onFault } = this.#deps
    const isListed = ([key]: PageEntry): boolean =>
      resultUnlessDamaged(() => rows.get(entryKeyOf(key))) !== undefined
    attempt(() => records.every(isListed) || this.invalidate(), onFault)
  }
}

/** The first possible key of a user key's record after the store key `key`. */
function nextUserKey(key: Uint8Array): Uint8Array {
  if (isUserKey(key) || key.length <= PREFIX_BYTES) return keyAfter(key)
  const prefix = key.subarray(0, PREFIX_BYTES)
  const isBefore = (key[PREFIX_BYTES] as number) < (DATA_PREFIX[0] as number)
  return isBefore ? concatBytes([prefix, DATA_PREFIX]) : prefixRange(prefix).lt
}
