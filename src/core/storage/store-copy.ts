import fs from 'node:fs'
import path from 'node:path'
import { PRIVATE_DIRECTORY } from './disk/permissions.ts'
import { LINK_PREFIX } from './leveldb/formats/file-names.ts'
import { LOCATION_FILE } from './values/location-file.ts'
import { isValueFile } from './values/value-files.ts'

/**
 * Copies a LevelDB directory. Its tables and value files never change, so they are hard-linked
 * instead. A temporary copy uses symbolic links, which also reach other file systems.
 */
export function copyStore(from: string, to: string, isTemporary: boolean): void {
  fs.mkdirSync(to, PRIVATE_DIRECTORY)
  for (const entry of fs.readdirSync(from, { withFileTypes: true })) {
    const { name } = entry
    if (name === 'LOCK' || name.startsWith('LOG') || name.startsWith(LINK_PREFIX)) continue
    if (entry.isDirectory() || name === LOCATION_FILE) continue
    const [original, copy] = [path.join(from, name), path.join(to, name)]
    if (!/\.(ldb|sst)$/.test(name) && !isValueFile(name)) fs.copyFileSync(original, copy)
    else {
      try {
        if (isTemporary) fs.symlinkSync(path.resolve(original), copy)
        else fs.linkSync(original, copy)
      } catch {
        fs.copyFileSync(original, copy)
      }
    }
  }
}
