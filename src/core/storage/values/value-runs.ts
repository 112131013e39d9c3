import { type Disk, DiskFault } from '../../../base/platform/disk.ts'
import type { FileNumber, Location } from '../layout/reference.ts'
import { transientSpace, valueFileName } from './value-files.ts'

/*
 * The values of a page lie close together if they were written in the order of their keys, as by a
 * collection, or if the page is in the order of the files. A reader of many values takes each such
 * run in one system call, and a prefetch hands it to one thread.
 */

/** A gap of less than a memory page adds no read of the device. */
const GAP_BYTES_MAX = 4_095
const RUN_BYTES_MAX = 256 * 1024
/** Beside the copying of a longer value, a system call hardly counts. */
const VALUE_BYTES_MAX = 32 * 1024

export interface Run {
  readonly file: FileNumber
  readonly offset: number
  length: number
  readonly values: Location[]
}

/** A value keeps its whole run in memory, so no gap is longer than the value after it. */
export function runsOf(locations: readonly Location[]): Run[] {
  const runs: Run[] = []
  for (const next of locations.toSorted((a, b) => a.file - b.file || a.offset - b.offset)) {
    const run = runs.at(-1)
    const length = next.offset + next.length - (run?.offset ?? 0)
    const gap = run?.file === next.file ? length - next.length - run.length : Infinity
    const isJoined = gap <= Math.min(GAP_BYTES_MAX, next.length) && next.length <= VALUE_BYTES_MAX
    if (run && isJoined && length <= RUN_BYTES_MAX) {
      run.length = length
      run.values.push(next)
    } else runs.push({ file: next.file, offset: next.offset, length: next.length, values: [next] })
  }
  return runs
}

/**
 * The unverified bytes at each location of `runs`. A run that cannot be read is left out: reading
 * its values singly tells which of them is damaged.
 */
export function readRuns(disk: Disk, runs: readonly Run[]): Map<Location, Uint8Array> {
  const found = new Map<Location, Uint8Array>()
  for (const run of runs) {
    try {
      const bytes = disk.read(valueFileName(run.file), run.offset, run.length, transientSpace(run))
      for (const at of run.values) {
        const start = at.offset - run.offset
        found.set(at, run.values.length === 1 ? bytes : bytes.subarray(start, start + at.length))
      }
    } catch (error) {
      if (!(error instanceof DiskFault)) throw error
    }
  }
  return found
}
