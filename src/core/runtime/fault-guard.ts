import type { Timers } from '../../base/platform/clock.ts'
import { type Disk, DiskFault, isDiskDamage, overrideDisk } from '../../base/platform/disk.ts'
import type { StateStore } from '../../base/platform/state-store.ts'
import type { TransportHandlers } from '../../base/transport/transport.ts'
import { StateDamaged } from '../state/rows/damage.ts'
import { LogCorrupt, StoreNewer, StoreUnsupported } from '../storage/errors.ts'
import type { NodeDeps } from './ports.ts'
import { UnusableData } from './unusable-data.ts'

const PERMANENT_FAULTS = [UnusableData, LogCorrupt, StoreNewer, StoreUnsupported]

/**
 * Wraps every callback into the node. A disk fault can be thrown from almost anywhere; the guard
 * turns it into an orderly shutdown, so that it does not crash a program that embeds the node, and
 * suppresses later callbacks. Any other exception is a bug and is rethrown.
 */
export class FaultGuard {
  readonly #fail: (fault: Error) => void
  #failed = false

  constructor(fail: (fault: Error) => void) {
    this.#fail = fail
  }

  run(work: () => void): void {
    if (!this.#failed) this.#attempt(work)
  }

  #guarded<Args extends unknown[]>(callback: (...args: Args) => void): (...args: Args) => void {
    return (...args) => this.run(() => callback(...args))
  }

  #attempt(work: () => void): void {
    try {
      work()
    } catch (error) {
      const isDisk = error instanceof DiskFault || error instanceof LogCorrupt
      if (!isDisk && !(error instanceof UnusableData)) throw error
      this.#failed = true
      this.#fail(error)
    }
  }

  /** Wraps timers, disk, store and `fatal`. Transport handlers are wrapped by `handlers`. */
  wrapDeps(deps: NodeDeps): NodeDeps {
    const { timers, disk, store, valueDisk, origin } = deps
    return {
      ...deps,
      fatal: (fault, exitCode) => {
        // Another node of this process may open the directory, so a late sync must start no write.
        this.#failed = true
        deps.fatal(fault, exitCode)
      },
      timers: this.timers(timers),
      disk: this.disk(disk),
      store: this.store(store),
      valueDisk: this.disk(valueDisk),
      origin: origin && {
        isCopy: origin.isCopy,
        renew: (done) => origin.renew(this.#guarded(done))
      }
    }
  }

  timers(timers: Timers, guard = (run: () => void): void => this.run(run)): Timers {
    return {
      after: (delayMs, run) => timers.after(delayMs, () => guard(run)),
      soon: (run) => timers.soon(() => guard(run)),
      afterOutput: (run) => timers.afterOutput(() => guard(run)),
      nextTurn: (run) => timers.nextTurn(() => guard(run))
    }
  }

  /**
   * These timers keep firing after a fault, so that calls of the embedding program still time out
   * and its locks are reported as lost.
   */
  clientTimers(timers: Timers): Timers {
    return this.timers(timers, (run) => this.#attempt(run))
  }

  handlers(handlers: TransportHandlers): TransportHandlers {
    return {
      hello: (peerHello) => handlers.hello(peerHello),
      up: (link) => this.run(() => handlers.up(link)),
      frame: (peer, frame, channel) => this.run(() => handlers.frame(peer, frame, channel)),
      receiving: (peer) => this.run(() => handlers.receiving?.(peer)),
      gate: (peer) => handlers.gate?.(peer),
      drained: (peer) => this.run(() => handlers.drained?.(peer)),
      down: (peer, reason) => this.run(() => handlers.down(peer, reason)),
      dialFailed: (address, failure) => this.run(() => handlers.dialFailed(address, failure)),
      answered: (address, peer) => this.run(() => handlers.answered?.(address, peer))
    }
  }

  disk(disk: Disk): Disk {
    return overrideDisk(disk, {
      open: (name, mode) => {
        const file = disk.open(name, mode)
        return {
          append: (bytes) => file.append(bytes),
          sync: (done) => file.sync(this.#guarded(done)),
          close: () => file.close()
        }
      },
      prefetch: (name, offset, length, done) =>
        disk.prefetch(name, offset, length, this.#guarded(done)),
      replace: (name, bytes, done) => disk.replace(name, bytes, done && this.#guarded(done)),
      syncDirectory: (done) => disk.syncDirectory(this.#guarded(done))
    })
  }

  store(store: StateStore): StateStore {
    const { verification } = store
    return {
      verification: verification && {
        isInherited: verification.isInherited,
        confirm: (onFault, verifyRows) => verification.confirm(this.#guarded(onFault), verifyRows),
        verifyFiles: () => verification.verifyFiles(),
        tableChecks: () =>
          verification.tableChecks().map((check) => (done) => check(this.#guarded(done))),
        revoke: () => verification.revoke(),
        suspend: () => verification.suspend()
      },
      get: (key) => store.get(key),
      isCold: () => store.isCold(),
      prefetch: (key, done) => store.prefetch(key, this.#guarded(done)),
      view: (scope) => {
        const view = store.view(scope)
        return {
          page: (range, limit, done) => view.page(range, limit, this.#guarded(done)),
          release: () => view.release()
        }
      },
      listKeys: store.listKeys && ((query, done) => store.listKeys?.(query, this.#guarded(done))),
      write: (batch, done) => store.write(batch, this.#guarded(done)),
      compact: (first, last, done) => store.compact(first, last, this.#guarded(done)),
      deleteObsoleteFiles:
        store.deleteObsoleteFiles && ((done) => store.deleteObsoleteFiles?.(this.#guarded(done))),
      estimateBytes: (range, done) => store.estimateBytes(range, this.#guarded(done)),
      space: () => store.space(),
      close: (done) => store.close(this.#guarded(done))
    }
  }
}

/**
 * Whether a restart would fail in the same way until the operator acts. A restart repairs the
 * damaged state of one group.
 */
export const isPermanentFault = (fault: Error): boolean =>
  (isDiskDamage(fault) && !(fault instanceof StateDamaged)) ||
  PERMANENT_FAULTS.some((type) => fault instanceof type)
