import fs from 'node:fs'
import path from 'node:path'
import {
  realStoreFiles,
  type StoreFiles
} from '../../../../../src/core/storage/leveldb/repair/store-files.ts'
import { temporaryDirectory } from '../../../../support/storage/layouts.ts'

type Loss = (copy: string) => void

/**
 * After each change to `directory`, adds to `copies` what a crash could leave: a copy with all
 * changes, and for each change that is not synced yet, a copy without that change.
 */
export function crashingFiles(directory: string, copies: string[]): StoreFiles {
  const within = (copy: string, file: string): string => path.join(copy, path.basename(file))
  const unsynced = new Set<string>()
  let entryLosses: Loss[] = []
  const crash = (): void => {
    const dataLosses = [...unsynced].map(
      (file) => (copy: string) => fs.truncateSync(within(copy, file), 9)
    )
    for (const lose of [() => {}, ...dataLosses, ...entryLosses])
      copies.push(copyOf(directory, lose))
  }
  return {
    ...realStoreFiles,
    write: (file, contents) => {
      realStoreFiles.write(file, contents)
      unsynced.add(file)
      entryLosses.push((copy) => fs.rmSync(within(copy, file), { force: true }))
      crash()
    },
    sync: (file) => unsynced.delete(file),
    syncDirectoryNow: () => {
      entryLosses = []
    },
    rename: (from, to) => {
      const replaced = fs.readFileSync(to)
      realStoreFiles.rename(from, to)
      if (unsynced.delete(from)) unsynced.add(to)
      entryLosses.push((copy) => fs.writeFileSync(within(copy, to), replaced))
      crash()
    },
    remove: (file) => {
      realStoreFiles.remove(file)
      crash()
    }
  }
}

function copyOf(directory: string, lose: Loss): string {
  const copy = temporaryDirectory()
  // Closing a descriptor of LOCK would release the lock.
  fs.cpSync(directory, copy, { recursive: true, filter: (name) => !name.endsWith('LOCK') })
  lose(copy)
  return copy
}
