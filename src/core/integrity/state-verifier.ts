import { type StoreVerification, ViewExpired } from '../../base/platform/state-store.ts'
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

type OnVerified = (damage: StateDamaged | undefined) => void

interface VerifyDeps {
  readonly cache: WriteBackCache
  readonly fatal: (fault: Error) => void
  /** Decides when each page is read. By default it is read immediately. */
  readonly schedule?: Pause
}

interface StateVerifierDeps
  extends VerifyDeps,
    Pick<NodeDeps, 'store' | 'logger'>,
    BackgroundPaceDeps {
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

  /** Calls `done`, possibly synchronously, when the replica of `group` may be opened. */
  beforeOpen(group: GroupId, done: OnVerified, fatal: (fault: Error) => void): void {
    if (this.#repaired.delete(group)) done(undefined)
    else if (this.#deferred === undefined || this.#deps.marks().quarantined?.includes(group))
      verifyState({ cache: this.#deps.cache, fatal }, group, done)
    else {
      this.#deferred.push(group)
      done(undefined)
    }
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
    if (groups !== undefined) this.verifyAll(groups)
  }

  tick(): void {
    if (this.#mustWait === undefined) return
    const mustWait = this.#mustWait()
    // The store reports a damaged block of the index only after `confirm`.
    this.#deps.cache.keyIndex.isHeldBack = mustWait
    if (mustWait) return
    this.#mustWait = undefined
    this.#verification?.confirm(this.#deps.onFault, (done) => this.#verifyAgain(done))
  }

  /** Verifies the rows of `group` in the background. */
  verify(group: GroupId, done: () => void, urgency: Urgency = 'routine'): void {
    const { cache, fatal, onFault } = this.#deps
    const rows = cache.flushedRows(group)
    // Such a partition is known to fail, and each attempt to repair it reads all its rows.
    const isQuarantined = (): boolean => cache.table(group).quarantine !== undefined
    const wasQuarantined = isQuarantined()
    const schedule = createPause(this.#deps, urgency, () => cache.values.isHeldUp)
    verifyState({ cache, fatal, schedule }, group, (damage) => {
      if (damage !== undefined && rows.isCurrent && !wasQuarantined && !isQuarantined())
        onFault(damage)
      done()
    })
  }

  /** Paces the steps of one check in the background. */
  createPause(urgency: Urgency = 'routine'): Pause {
    return createPause(this.#deps, urgency)
  }

  #verifyAgain(done: (isVerified: boolean) => void): void {
    const { cache, fatal, isClosed } = this.#deps
    // Give up while a snapshot is arriving: its rows cannot be checked yet, so the store cannot be
    // declared verified.
    if (isClosed() || cache.isReceivingSnapshot) {
      done(false)
      return
    }
    cache.keyIndex.checkBeforeNextStart()
    cache.storedGroups((fault, groups) => {
      if (fault === undefined) this.verifyAll(groups, () => done(true))
      else fatal(fault)
    })
  }

  /** Verifies the rows of several groups in the background, one after another. */
  verifyAll([group, ...rest]: readonly GroupId[], done?: () => void, urgency?: Urgency): void {
    const { logger, isClosed } = this.#deps
    if (isClosed()) return
    if (group === undefined) {
      logger.log('info', 'data verified', {})
      done?.()
      return
    }
    this.verify(group, () => this.verifyAll(rest, done, urgency), urgency)
  }
}

/**
 * Reads the whole stored state of `group` and compares it with the counts and hashes of its last
 * flush. This detects missing keys, which occur because LevelDB silently skips damaged blocks of
 * its write-ahead log. The check takes about 3 µs per record.
 */
export function verifyState(deps: VerifyDeps, group: GroupId, done: OnVerified): void {
  const { cache, fatal, schedule = (read) => read() } = deps
  const check = new IntegrityCheck()
  const view = cache.snapshot(group)
  let liveBytes = 0
  const read = (isFirst: boolean): void => {
    view.next(PAGE_ENTRIES, (fault, entries) => {
      // A group that was never flushed has no rows at all.
      const isUnused = isFirst && entries.length === 0
      const damage = fault === undefined && !isUnused ? check.addPage(entries) : undefined
      for (const [key, value] of entries) liveBytes += cache.values.storedBytesOf(key, value)
      if (damage === undefined && entries.length > 0) {
        schedule(() => read(false))
        return
      }
      view.release()
      if (fault === undefined && damage === undefined)
        cache.compactions.onMeasured(group, liveBytes)
      if (fault instanceof ViewExpired) verifyState(deps, group, done)
      else if (fault instanceof StateDamaged) done(fault)
      else if (fault !== undefined) fatal(fault)
      else done(damage && new StateDamaged(group, damage.message))
    })
  }
  schedule(() => read(true))
}
