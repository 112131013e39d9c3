import type { DiskFault } from '../../../base/platform/disk.ts'
import type { StateStore } from '../../../base/platform/state-store.ts'
import { VERSION_KEY } from '../layout/store-keys.ts'

/** Work that begins with `purge`, and goes on at the ticks of its owner. */
interface Purgeable {
  purge(): void
  readonly isPurging: boolean
}

interface PurgeDeps {
  readonly rows: Pick<StateStore, 'compact'>
  readonly values: Purgeable
  readonly compactions: Purgeable
  /** Whether stale generations have rows left. */
  readonly hasStaleRows: () => boolean
  /** Writes the record VERSION_KEY again. */
  readonly rewriteVersion: (done: () => void) => void
  readonly onFault: (fault: DiskFault) => void
}

/**
 * The steps that remove all deleted and replaced rows from the files of the store. Each `yield`
 * waits for a tick. The tables come last, because the earlier steps delete records that name keys.
 */
export function* purgeSteps(deps: PurgeDeps): Iterator<void> {
  const { rows, values, compactions } = deps
  while (deps.hasStaleRows()) yield
  values.purge()
  while (values.isPurging) yield
  // LevelDB keeps old versions when it writes its memtable to a table, and compacts a table of the
  // deepest level only if a later write overlaps it.
  let isPrepared = false
  rows.compact(VERSION_KEY, VERSION_KEY, (fault) => {
    if (fault !== undefined) return deps.onFault(fault)
    deps.rewriteVersion(() => {
      isPrepared = true
    })
  })
  while (!isPrepared) yield
  compactions.purge()
  while (compactions.isPurging) yield
}
