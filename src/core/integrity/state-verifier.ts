import { type Coroutine, runCoroutine, spawn, suspend } from '../../base/platform/coroutine.ts'
import { awaitDisk } from '../../base/platform/disk.ts'
import {
  type PageEntry,
  type StoreVerification,
  ViewExpired
} from '../../base/platform/state-store.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { DamageMarks } from '../mesh/identity/identity.ts'
import type { NodeDeps } from '../runtime/ports.ts'
import { StateDamaged } from '../state/rows/damage.ts'
import { IntegrityCheck } from '../state/saved-state/integrity-check.ts'
import type { WriteBackCache } from '../storage/write-back-cache.ts'
import {
  type BackgroundPaceDeps,
  createPause,
  type Pause,
  type Urgency
} from './background-pace.ts'

const PAGE_ENTRIES = 512

interface StateVerifierDeps extends Pick<NodeDeps, 'store' | 'logger'>, BackgroundPaceDeps {
  readonly cache: WriteBackCache
  readonly fatal: (fault: Error) => void
  readonly marks: () => DamageMarks
  /** Called for what the background checks find, which includes StateDamaged. */
  readonly onFault: (fault: Error) => void
}

/**
 * Verifies the rows of every replica once per start, before the replica opens. If an earlier
 * process verified them and checksums have guarded them since, the check runs in the background
 * instead. It is still needed, because rows may have been damaged in memory before they were
 * checksummed.
 */
export class StateVerifier {
  readonly #deps: StateVerifierDeps
  readonly #verification: StoreVerification | undefined
  /**
   * The groups to verify in the background. Undefined if every group must be verified before it is
   * opened.
   */
  #deferred: GroupId[] | undefined
  /** Set from the opening of all replicas until the verification is confirmed. */
  #mustWait: (() => boolean) | undefined
  readonly #repaired = new Set<GroupId>()

  constructor(deps: StateVerifierDeps) {
    this.#deps = deps
    this.#verification = deps.store.verification
    if (this.#verification?.isInherited) this.#deferred = []
  }

  /** Returns the damage that keeps the replica of `group` from being opened, if there is any. */
  *beforeOpen(group: GroupId): Coroutine<StateDamaged | undefined> {
    const { cache, marks } = this.#deps
    if (this.#repaired.delete(group)) return undefined
    if (this.#deferred === undefined || marks().quarantined?.includes(group))
      return yield* verifyState(cache, group)
    this.#deferred.push(group)
    return undefined
  }

  /** Lets `groups` open once without a check, because a repair has verified what was in doubt. */
  onRepaired(groups: readonly GroupId[]): void {
    for (const group of groups) this.#repaired.add(group)
  }

  /**
   * Call once, when all replicas that the node had at its start are open. While one has damage that
   * is not marked on disk, the store does not count as verified, so the next start checks it first.
   */
  onAllOpen(hasDamagedReplicas: boolean, hasUnmarkedDamage: () => boolean): void {
    // Rebuilding replicas is of no use if LevelDB's own structure is damaged. An inherited
    // verification finds that out by itself.
    const mustVerifyFiles = hasDamagedReplicas && this.#deferred === undefined
    const fault = mustVerifyFiles ? this.#verification?.verifyFiles() : undefined
    if (fault !== undefined) {
      this.#deps.fatal(fault)
      return
    }
    const groups = this.#deferred
    this.#deferred = undefined
    this.#mustWait = hasUnmarkedDamage
    this.tick()
    if (groups !== undefined) runCoroutine(this.verifyAll(groups), this.#deps.isClosed)
  }

  tick(): void {
    if (this.#mustWait === undefined) return
    const mustWait = this.#mustWait()
    // The store reports a damaged block of the index only after `confirm`.
    this.#deps.cache.keyIndex.isHeldBack = mustWait
    if (mustWait) return
    this.#mustWait = undefined
    this.#verification?.confirm(this.#deps.onFault, (done) => void spawn(this.#verifyAgain(), done))
  }

  /** Verifies the rows of `group` in the background. */
  *verify(group: GroupId, urgency: Urgency = 'routine'): Coroutine {
    const { cache, onFault } = this.#deps
    const rows = cache.flushedRows(group)
    // Such a partition is known to fail, and each attempt to repair it reads all its rows.
    const isQuarantined = (): boolean => cache.table(group).quarantine !== undefined
    const wasQuarantined = isQuarantined()
    const pause = createPause(this.#deps, urgency, () => cache.values.isHeldUp)
    const damage = yield* verifyState(cache, group, pause)
    if (damage !== undefined && rows.isCurrent && !wasQuarantined && !isQuarantined())
      onFault(damage)
  }

  /** Paces the steps of one check in the background. */
  createPause(urgency: Urgency = 'routine'): Pause {
    return createPause(this.#deps, urgency)
  }

  /** Returns whether the check could run. */
  *#verifyAgain(): Coroutine<boolean> {
    const { cache, isClosed } = this.#deps
    // Give up while a snapshot is arriving: its rows cannot be checked yet, so the store cannot be
    // declared verified.
    if (isClosed() || cache.isReceivingSnapshot) return false
    cache.keyIndex.checkBeforeNextStart()
    yield* this.verifyAll(yield* awaitDisk<readonly GroupId[]>((done) => cache.storedGroups(done)))
    return !isClosed()
  }

  /** Verifies the rows of several groups in the background, one after another. */
  *verifyAll(groups: readonly GroupId[], urgency?: Urgency): Coroutine {
    for (const group of groups) {
      if (this.#deps.isClosed()) return
      yield* this.verify(group, urgency)
    }
    this.#deps.logger.log('info', 'data verified', {})
  }
}

/**
 * Reads the whole stored state of `group` and compares it with the counts and hashes of its last
 * flush. This detects missing keys, which occur because LevelDB silently skips damaged blocks of
 * its write-ahead log. The check takes about 3 µs per record. Without `pause`, it reads each page
 * at once. Throws any fault that is not damage of the group.
 */
export function* verifyState(
  cache: WriteBackCache,
  group: GroupId,
  pause?: Pause
): Coroutine<StateDamaged | undefined> {
  for (;;) {
    const view = cache.snapshot(group)
    try {
      cache.compactions.onMeasured(group, yield* checkRows(cache, group, view, pause))
      return undefined
    } catch (error) {
      if (error instanceof StateDamaged) return error
      if (!(error instanceof ViewExpired)) throw error
    } finally {
      view.release()
    }
  }
}

/** Returns the stored size of the rows. */
function* checkRows(
  cache: WriteBackCache,
  group: GroupId,
  view: ReturnType<WriteBackCache['snapshot']>,
  pause?: Pause
): Coroutine<number> {
  const check = new IntegrityCheck()
  for (let [isFirst, bytes] = [true, 0]; ; isFirst = false) {
    if (pause !== undefined) yield* suspend(pause)
    const rows = yield* awaitDisk<readonly PageEntry[]>((done) => view.next(PAGE_ENTRIES, done))
    // A group that was never flushed has no rows at all.
    const damage = isFirst && rows.length === 0 ? undefined : check.addPage(rows)
    if (damage !== undefined) throw new StateDamaged(group, damage.message)
    if (rows.length === 0) return bytes
    for (const [key, value] of rows) bytes += cache.values.storedBytesOf(key, value)
  }
}
