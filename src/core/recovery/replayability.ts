import type { Disk } from '../../base/platform/disk.ts'
import { readLatestPage, type StateStore } from '../../base/platform/state-store.ts'
import { INITIAL_POSITION } from '../replication/stored-states.ts'
import { META_KEY } from '../state/rows/row-keys.ts'
import { decodeMeta, logPositionOf } from '../state/saved-state/meta.ts'
import { isReference } from '../storage/layout/reference.ts'
import {
  currentGeneration,
  fileOfValueIndexKey,
  prefixRange,
  stateKey,
  statePrefix,
  VALUE_INDEX_PREFIX,
  valueIndexRange
} from '../storage/layout/store-keys.ts'
import { readLog } from '../storage/log/log.ts'
import { readValue, valueFileName } from '../storage/values/value-files.ts'

// After a flush, a node drops log entries and value files. These functions tell whether it still
// has all that an earlier state of its store needs.

/**
 * Whether each Raft log continues its state, without a loss up to the record `logEnd`. A log
 * that was split off, merged or deleted since does not. Throws DiskFault, LogCorrupt or Malformed.
 */
export function isReplayable(
  store: StateStore,
  { logDisk, valueDisk }: { readonly logDisk: Disk; readonly valueDisk: Disk },
  logEnd: number
): boolean {
  const log = readLog(logDisk, logEnd)
  if (log.damage.refusal !== undefined || log.damage.losses.size > 0) return false
  return log.groups().every(({ group, replica, start }) => {
    const key = stateKey(statePrefix(group, currentGeneration(store, group)), META_KEY)
    const row = store.get(key)
    const meta = row && decodeMeta(isReference(row) ? readValue(valueDisk, key, row) : row)
    if (replica === 0) return meta === undefined || meta.role === 'guest'
    if (meta?.role === 'guest') return false
    return (meta ? logPositionOf(meta) : INITIAL_POSITION).index >= start.snapshot.index
  })
}

/** Whether every file exists in which the store lists a value. Throws DiskFault. */
export function hasAllValueFiles(
  store: StateStore,
  disk: Disk,
  done: (hasAll: boolean) => void
): void {
  const names = new Set(disk.list())
  const { gte, lt } = prefixRange(VALUE_INDEX_PREFIX)
  const checkFrom = (first: Uint8Array): void =>
    readLatestPage(store, { gte: first, lt }, 1, (fault, [entry]) => {
      if (fault !== undefined || entry === undefined) return done(fault === undefined)
      const file = fileOfValueIndexKey(entry[0])
      if (names.has(valueFileName(file))) checkFrom(valueIndexRange(file).lt)
      else done(false)
    })
  checkFrom(gte)
}
