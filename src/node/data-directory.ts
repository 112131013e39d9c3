import fs from 'node:fs'
import path from 'node:path'
import type { Logger } from '../base/platform/logger.ts'
import { UnusableData } from '../core/runtime/unusable-data.ts'
import { syncDirectoryNow, syncParentNow } from '../core/storage/disk/directory-sync.ts'
import { attempt } from '../core/storage/disk/file-errors.ts'
import { makePrivate, makeTreePrivate, PRIVATE_FILE } from '../core/storage/disk/permissions.ts'
import { StoreLocked } from '../core/storage/errors.ts'
import { cleanPath } from './setting-text.ts'

const FORMAT_FILE = 'format'
const FORMAT = 1
/** `keymesh recover` builds the new cluster in this subdirectory before moving it into place. */
export const RECOVERED_DIRECTORY = 'recovered'

/** The names that a node, `keymesh recover` and `keymesh dev` create in a data directory. */
export const isOwnFile = (name: string): boolean =>
  /^(\.gitignore|format|node\.key~?|log|state|recovered)$/.test(name) ||
  /^((before-)?recovery-.+|process-\d+|node-\d+(\.log)?)$/.test(name)

export function cleanDataPath(data: string, logger: Logger): string {
  return cleanPath('data', data, fs.existsSync, (reason) => {
    logger.log('warn', 'data directory has an unusual name', { reason })
  })
}

/** The global key of the set of directories in use, shared by all copies of this module. */
const CLAIMED = Symbol.for('keymesh.claimedDataDirectories')

/**
 * Throws UnusableData if `directory` has a newer format or has lost its identity. Starting as a new
 * node would hide the data loss.
 */
export function checkDataDirectory(directory: string): void {
  const file = path.join(directory, FORMAT_FILE)
  if (!fs.existsSync(file)) return
  const format = Number(attempt(`read ${file}`, () => fs.readFileSync(file, 'utf8')))
  if (format > FORMAT) {
    throw new UnusableData(
      `${directory} was written by a newer version of KeyMesh (format ${format}; this version ` +
        `reads ${FORMAT}). Update KeyMesh`
    )
  }
  if (!fs.existsSync(path.join(directory, 'log', 'identity.json'))) {
    if (fs.existsSync(path.join(directory, RECOVERED_DIRECTORY))) {
      throw new UnusableData(
        `a recovery of ${directory} was interrupted: run keymesh recover on it again`
      )
    }
    throw new UnusableData(
      `${directory} has lost its log and identity: restore them, or start with an empty directory`
    )
  }
}

/** Durably marks `directory` as initialized. The identity must already be durable. */
export function markDataDirectory(directory: string): void {
  const file = path.join(directory, FORMAT_FILE)
  if (fs.existsSync(file)) return
  fs.writeFileSync(file, `${FORMAT}\n`, { mode: PRIVATE_FILE, flush: true })
  syncDirectoryNow(directory)
  // The program that created the directory may not have synced its parent.
  syncParentNow(directory)
}

/**
 * Adds a .gitignore to an empty data directory, so that the node's private key is not committed by
 * accident.
 */
export function hideFromGit(directory: string): void {
  if (fs.readdirSync(directory).length > 0) return
  fs.writeFileSync(path.join(directory, '.gitignore'), '*\n')
}

/**
 * Keeps other users of the machine from reading the data in `directory`. The directory itself stays
 * as it is if it has other files, because it may be a shared one such as /tmp. Throws DiskFault.
 */
export function protectDataDirectory(directory: string, logger: Logger): void {
  // Windows has access control lists instead of modes.
  if (process.platform === 'win32') return
  attempt(`protect ${directory}`, () => {
    const names = fs.readdirSync(directory).filter((name) => name !== 'lost+found')
    const own = names.filter(isOwnFile)
    const open = own.filter((name) => !makeTreePrivate(path.join(directory, name)))
    if ((own.length === names.length && makePrivate(directory)) || open.length === 0) return
    const advice = "make the node's user their owner, on a file system that has modes"
    logger.log('warn', 'cannot make files private', { directory, files: open.join(' '), advice })
  })
}

/**
 * Reserves `directory` until the returned function is called, or throws StoreLocked. File locks
 * exclude only other processes, not other nodes in this process.
 */
export function claimDataDirectory(directory: string): () => void {
  const shared = globalThis as { [CLAIMED]?: Set<string> }
  shared[CLAIMED] ??= new Set()
  const claimed = shared[CLAIMED]
  const location = fs.realpathSync(directory)
  if (claimed.has(location)) {
    throw new StoreLocked(`${directory} is in use by another node of this process`)
  }
  claimed.add(location)
  return () => claimed.delete(location)
}
