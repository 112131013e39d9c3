import type { Clock } from '../../base/platform/clock.ts'
import type { AppendFile, Disk } from '../../base/platform/disk.ts'
import { Histogram } from '../../base/platform/metrics.ts'

export class DiskCounts {
  /** Sync durations in ms. */
  readonly sync = new Histogram()
}

export function meteredDisk(disk: Disk, clock: Clock, counts: DiskCounts): Disk {
  return {
    open: (name) => meteredFile(disk.open(name), clock, counts),
    list: () => disk.list(),
    size: (name) => disk.size(name),
    read: (name, offset, length) => disk.read(name, offset, length),
    truncate: (name, size) => disk.truncate(name, size),
    settle: (name, from) => disk.settle(name, from),
    remove: (name) => disk.remove(name),
    replace: (name, bytes) => disk.replace(name, bytes),
    space: () => disk.space(),
    syncDirectory: (done) => disk.syncDirectory(done)
  }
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
