import type { Clock } from '../../base/platform/clock.ts'
import { type AppendFile, type Disk, overrideDisk } from '../../base/platform/disk.ts'
import { Histogram } from '../../base/platform/metrics.ts'

export class DiskCounts {
  /** Sync durations in ms. */
  readonly sync = new Histogram()
}

export function meteredDisk(disk: Disk, clock: Clock, counts: DiskCounts): Disk {
  return overrideDisk(disk, {
    open: (name) => meteredFile(disk.open(name), clock, counts)
  })
}

function meteredFile(file: AppendFile, clock: Clock, counts: DiskCounts): AppendFile {
  return {
    append: (bytes) => file.append(bytes),
    sync: (done) => {
      const startedAt = clock.monotonic()
      file.sync((fault) => {
        counts.sync.observe(clock.monotonic() - startedAt)
        done(fault)
      })
    },
    close: () => file.close()
  }
}
