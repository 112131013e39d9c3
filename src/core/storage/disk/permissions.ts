import fs from 'node:fs'
import path from 'node:path'
import { ignoringFileErrors } from './file-errors.ts'

/** The modes of all that a node creates. LevelDB ignores them, so its directory must be private. */
export const PRIVATE_FILE = 0o600
export const PRIVATE_DIRECTORY = 0o700
/** The permissions of the group and of other users. */
export const OTHERS = 0o077

/**
 * Takes all access to `location` from other users. Returns false if they keep some, because the
 * process does not own it, or its file system has no modes.
 */
export function makePrivate(location: string): boolean {
  const modeOf = (): number => fs.statSync(location, { throwIfNoEntry: false })?.mode ?? 0
  if ((modeOf() & OTHERS) === 0) return true
  ignoringFileErrors(() => fs.chmodSync(location, modeOf() & ~OTHERS))
  return (modeOf() & OTHERS) === 0
}

/** The same, but a directory that stays open gets private contents instead. */
export function makeTreePrivate(location: string): boolean {
  if (makePrivate(location)) return true
  ignoringFileErrors(() => {
    for (const entry of fs.readdirSync(location, { withFileTypes: true }))
      if (!entry.isSymbolicLink()) makeTreePrivate(path.join(location, entry.name))
  })
  return false
}
