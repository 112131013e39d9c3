import fs from 'node:fs'
import path from 'node:path'
import { syncDirectoryNow } from '../../disk/directory-sync.ts'
import { ignoringFileErrors } from '../../disk/file-errors.ts'

const FILE_NAME = 'VERIFIED'
const FILE_BYTES = 48
/**
 * Versions that could split keys wrote no tag, and their markers must not count: deleted keys may
 * have come back behind valid checksums. Those versions in turn ignore a marker with a tag.
 */
const TAG = 'v2'

/**
 * Tells the next process that no damage hides behind valid checksums, so it is enough to verify
 * those, and that no key is split.
 */
export interface Marker {
  /**
   * The manifest's file name. Any program that opens the store starts a new manifest, and so
   * invalidates the marker.
   */
  readonly manifest: string
  /** How many of the manifest's compacted tables, from the first one on, are verified. */
  readonly verifiedCount: number
}

export const hasMarker = (directory: string): boolean =>
  fs.existsSync(path.join(directory, FILE_NAME))

/** Returns undefined for a malformed marker. Throws the errors of the file system. */
export function readMarker(directory: string): Marker | undefined {
  const text = fs.readFileSync(path.join(directory, FILE_NAME), 'latin1')
  const [, manifest, count, tag] = /^(\S+) (\d+) (\S+) +$/.exec(text) ?? []
  if (manifest === undefined || tag !== TAG) return undefined
  return { manifest, verifiedCount: Number(count) }
}

/**
 * Overwrites the marker in place, without a sync. A marker that is outdated or lost only makes the
 * next start slower.
 */
export function writeMarker(directory: string, { manifest, verifiedCount }: Marker): void {
  const { O_CREAT, O_WRONLY } = fs.constants
  ignoringFileErrors(() => {
    const file = fs.openSync(path.join(directory, FILE_NAME), O_CREAT | O_WRONLY)
    try {
      fs.writeSync(file, `${manifest} ${verifiedCount} ${TAG}`.padEnd(FILE_BYTES))
    } finally {
      fs.closeSync(file)
    }
  })
}

/** Ignores file errors: if the marker stays, the next process detects the store's damage itself. */
export function removeMarker(directory: string): void {
  ignoringFileErrors(() => {
    fs.rmSync(path.join(directory, FILE_NAME), { force: true })
    syncDirectoryNow(directory)
  })
}
