import fs from 'node:fs'
import { removeTemporary } from '../../../../base/platform/temporary-files.ts'
import { syncDirectory, syncDirectoryNow } from '../../disk/directory-sync.ts'
import { spaceUnder, syncFile } from '../../disk/files.ts'

/**
 * The file operations whose order decides what a power cut leaves. Tests simulate one with these.
 */
export interface StoreFiles {
  write(file: string, contents: Uint8Array): void
  sync(file: string): void
  rename(from: string, to: string): void
  /** Ignores a failure. */
  remove(file: string): void
  syncDirectoryNow(directory: string): void
  syncDirectory(directory: string, done: (error: Error | undefined) => void): void
  freeBytes(directory: string): number
}

export const realStoreFiles: StoreFiles = {
  write: (file, contents) => fs.writeFileSync(file, contents),
  sync: syncFile,
  rename: (from, to) => fs.renameSync(from, to),
  remove: removeTemporary,
  syncDirectoryNow,
  syncDirectory,
  freeBytes: (directory) => spaceUnder(directory).freeBytes
}
