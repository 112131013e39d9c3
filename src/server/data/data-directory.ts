import fs from 'node:fs'
import path from 'node:path'
import { DiskFault } from '../../platform/disk.ts'
import { syncDirectoryNow, syncParentNow } from '../../storage/directory-sync.ts'
import { StoreLocked } from '../../storage/errors.ts'
import { UnusableData } from './identity.ts'

const FORMAT_FILE = 'format'
const FORMAT = 1
/** Holds a recovered cluster until it is in its place: see `keymesh recover`. */
export const RECOVERED_DIRECTORY = 'recovered'

/**
 * Throws UnusableData when `directory` is of a newer format, or was a node's once and what made it
 * that node is gone: forming or joining anew would hide the loss.
 */
export function checkDataDirectory(directory: string): void {
  const file = path.join(directory, FORMAT_FILE)
  if (!fs.existsSync(file)) return
  const format = Number(read(file))
  if (format > FORMAT) {
    throw new UnusableData(`${directory} was written by a newer version of KeyMesh`)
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

/**
 * From now on `directory` is a node's, and all that was created in it is durable. Requires: its
 * identity is durable.
 */
export function markDataDirectory(directory: string): void {
  const file = path.join(directory, FORMAT_FILE)
  if (fs.existsSync(file)) return
  fs.writeFileSync(file, `${FORMAT}\n`, { flush: true })
  syncDirectoryNow(directory)
  // Whoever created it for this node may not have done so.
  syncParentNow(directory)
}

/** Keeps the private key in a new, empty `directory` out of the repository that it may be in. */
export function hideFromGit(directory: string): void {
  if (fs.readdirSync(directory).length > 0) return
  fs.writeFileSync(path.join(directory, '.gitignore'), '*\n')
}

/** Shared by all copies of this module in the process. */
const CLAIMED = Symbol.for('keymesh.claimedDataDirectories')

/**
 * Keeps other nodes of this process out of `directory` until the result is called: a system's lock
 * on a file excludes only other processes. Throws StoreLocked.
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

function read(file: string): string {
  try {
    return fs.readFileSync(file, 'utf8')
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause)
    throw new DiskFault(`cannot read ${file}: ${reason}`, { cause })
  }
}

/**
 * Makes `directory` and those above it that are missing, durably; there may be all of them. Throws
 * what the system says. Node's own recursive way never ends where nothing can be made, as under
 * /proc.
 */
export function makeDirectory(directory: string): void {
  const missing: string[] = []
  let at = path.resolve(directory)
  // A root that does not exist, such as a drive of Windows, has nothing above it.
  for (; !fs.existsSync(at) && at !== path.dirname(at); at = path.dirname(at)) missing.push(at)
  for (const ancestor of missing.reverse()) {
    try {
      fs.mkdirSync(ancestor)
    } catch (error) {
      // Another process may have made it meanwhile.
      if (!isDirectory(ancestor)) throw error
    }
    syncParentNow(ancestor)
  }
  if (!isDirectory(directory)) throw new Error('it is not a directory')
}

function isDirectory(location: string): boolean {
  return fs.statSync(location, { throwIfNoEntry: false })?.isDirectory() === true
}
