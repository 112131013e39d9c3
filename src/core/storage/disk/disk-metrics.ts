import type { Clock } from '../../../base/platform/clock.ts'
import { type AppendFile, type Disk, overrideDisk } from '../../../base/platform/disk.ts'
import { Histogram } from '../../../base/platform/metrics.ts'

export class DiskCounts {
  /** Sync durations in ms. */
  readonly sync = new Histogram()
}

/** Called when a sync starts. The function that it returns is called when the sync ends. */
type SyncObserver = () => () => void

export function meteredDisk(disk: Disk, clock: Clock, counts: DiskCounts): Disk {
  return observeSyncs(disk, () => {
    const startedAt = clock.monotonic()
    return () => counts.sync.observe(clock.monotonic() - startedAt)
  })
}

export function observeSyncs(disk: Disk, onStart: SyncObserver): Disk {
  return overrideDisk(disk, { open: (name, mode) => observedFile(disk.open(name, mode), onStart) })
}

function observedFile(file: AppendFile, onStart: SyncObserver): AppendFile {
  return {
    append: (bytes) => file.append(bytes),
    sync: (done) => {
      const onEnd = onStart()
      file.sync((fault) => {
        onEnd()
        done(fault)
      })
    },
    close: () => file.close()
  }
}
