import { spawnSync } from 'node:child_process'
import fs from 'node:fs'
import path from 'node:path'
import { assert } from '../../../base/platform/assert.ts'
import type { Disk, DiskSpace } from '../../../base/platform/disk.ts'
import { RealAppendFile } from './append-file.ts'
import { syncDirectory, syncDirectoryNow } from './directory-sync.ts'
import { attempt, ignoringFileErrors, toDiskFault } from './file-errors.ts'
import { FileReaders, readFully } from './file-readers.ts'
import { PRIVATE_DIRECTORY, PRIVATE_FILE } from './permissions.ts'

const NAME = /^[a-z0-9.-]+$/
/** The suffix of the temporary file of `replace`. NAME excludes it, so `list` hides the file. */
const TEMPORARY_SUFFIX = '~'
/** The log reads the same few segments repeatedly. */
const READERS_DEFAULT = 8
const UNKNOWN: DiskSpace = {
  freeBytes: Number.POSITIVE_INFINITY,
  totalBytes: Number.POSITIVE_INFINITY
}
/** The timeout for the `stat` command, in case the file system hangs. */
const STAT_MS_MAX = 5_000
/** Freeing a file takes the kernel 1 to 4 ms per MiB. */
const SLOW_REMOVAL_BYTES = 4 * 1024 * 1024
/** With less free space, the next write may need the space of a removed file. */
const AMPLE_FREE_BYTES = 1024 ** 3

/**
 * Opens a directory of the real file system as a Disk, creating it if necessary. Up to `readersMax`
 * files stay open for reading. `close` also abandons the files that a failed node has left open.
 */
export function openFiles(
  directory: string,
  readersMax = READERS_DEFAULT
): Disk & { close(): void } {
  attempt(`create ${directory}`, () =>
    fs.mkdirSync(directory, { recursive: true, mode: PRIVATE_DIRECTORY })
  )
  const at = (name: string): string => {
    assert(NAME.test(name), `not a file name: ${name}`)
    return path.join(directory, name)
  }
  const readers = new FileReaders(at, readersMax, () => performance.now())
  const open = new Set<RealAppendFile>()
  let isClosed = false
  return {
    list: () => listFiles(directory),
    close: () => {
      isClosed = true
      readers.closeAll()
      for (const file of open) file.abandon()
    },
    size: (name) =>
      attempt(`stat ${name}`, () => fs.statSync(at(name), { throwIfNoEntry: false })?.size ?? -1),
    read: readWith(readers),
    prefetch: (name, offset, length, done) => readers.prefetch(name, offset, length, done),
    open: (name, mode) =>
      attempt(`open ${at(name)}`, () => new RealAppendFile(at(name), mode === 'padded', open)),
    truncate: (name, size) =>
      attempt(`truncate ${name}`, () => {
        fs.truncateSync(at(name), size)
        syncFile(at(name))
      }),
    settle: (name, from) => {
      attempt(`rewrite and sync ${name}`, () => {
        rewrite(at(name), from)
        syncDirectoryNow(directory)
      })
    },
    remove: (name) => {
      readers.close(name)
      attempt(`remove ${name}`, () => removeFile(at(name)))
    },
    replace: replaceWith(at, readers, () => isClosed),
    space: () => spaceUnder(directory),
    syncDirectory: (done) =>
      syncDirectory(directory, (error) => done(error && toDiskFault(`sync ${directory}`, error)))
  }
}

/** Reads are too frequent for the closure and the text that `attempt` needs. */
function readWith(readers: FileReaders): Disk['read'] {
  return (name, offset, length, space) => {
    try {
      return space ? readers.readInto(name, offset, space) : readers.read(name, offset, length)
    } catch (cause) {
      throw toDiskFault(`read ${name}`, cause)
    }
  }
}

function listFiles(directory: string): string[] {
  const names = attempt(`list ${directory}`, () => fs.readdirSync(directory))
  return names.filter((name) => NAME.test(name) && isFile(path.join(directory, name))).sort()
}

export function replaceFile(file: string, bytes: Uint8Array): void {
  fs.writeFileSync(file + TEMPORARY_SUFFIX, bytes, { mode: PRIVATE_FILE, flush: true })
  fs.renameSync(file + TEMPORARY_SUFFIX, file)
  syncDirectoryNow(path.dirname(file))
}

/** With `done`, the syncs are left to the thread pool. */
function replaceWith(
  at: (name: string) => string,
  readers: FileReaders,
  isClosed: () => boolean
): Disk['replace'] {
  return (name, bytes, done) => {
    const [file, action] = [at(name), `replace ${name}`]
    readers.close(name)
    if (done === undefined) return attempt(action, () => replaceFile(file, bytes))
    // Not the temporary file of `replaceFile`, which may run meanwhile.
    const next = `${file}.next${TEMPORARY_SUFFIX}`
    const end = (error: unknown): void => done(error ? toDiskFault(action, error) : undefined)
    attempt(action, () => fs.writeFileSync(next, bytes, { mode: PRIVATE_FILE }))
    const fd = attempt(action, () => fs.openSync(next, 'r+'))
    fs.fsync(fd, (error) => {
      try {
        fs.closeSync(fd)
        if (isClosed()) return
        if (error !== null) throw error
        readers.close(name)
        fs.renameSync(next, file)
      } catch (cause) {
        return end(cause)
      }
      syncDirectory(path.dirname(file), end)
    })
  }
}

function isFile(file: string): boolean {
  return fs.statSync(file, { throwIfNoEntry: false })?.isFile() === true
}

/**
 * The kernel frees a file when its last descriptor is closed. For a large one, that is left to the
 * thread pool.
 */
function removeFile(file: string): void {
  const isSlow = fs.statSync(file).size >= SLOW_REMOVAL_BYTES
  let fd: number | undefined
  if (isSlow && spaceUnder(path.dirname(file)).freeBytes >= AMPLE_FREE_BYTES) {
    ignoringFileErrors(() => {
      fd = fs.openSync(file, 'r')
    })
  }
  try {
    fs.unlinkSync(file)
  } finally {
    if (fd !== undefined) fs.close(fd)
  }
}

export function syncFile(file: string): void {
  const fd = fs.openSync(file, 'r+')
  try {
    fs.fsyncSync(fd)
  } finally {
    fs.closeSync(fd)
  }
}

/**
 * Rewrites the file from offset `from` with the same bytes, and syncs it. An interrupted rewrite is
 * harmless, because the content does not change.
 */
function rewrite(file: string, from: number): void {
  const fd = fs.openSync(file, 'r+')
  try {
    const bytes = readFully(fd, from, fs.fstatSync(fd).size - from)
    let written = 0
    while (written < bytes.length) {
      written += fs.writeSync(fd, bytes, written, bytes.length - written, from + written)
    }
    fs.fsyncSync(fd)
  } finally {
    fs.closeSync(fd)
  }
}

/** The space available to this process; infinite if no size is reported. Throws DiskFault. */
export function spaceUnder(directory: string): DiskSpace {
  try {
    const { bsize, bavail, blocks } = fs.statfsSync(directory)
    if (blocks === 0) return UNKNOWN
    const blockBytes = blockBytesOf(directory, bsize)
    return { freeBytes: bavail * blockBytes, totalBytes: blocks * blockBytes }
  } catch (cause) {
    throw toDiskFault(`determine the free space of ${directory}`, cause)
  }
}
/** Block sizes by directory. A changed `bsize` indicates a different file system. */
const known = new Map<string, { readonly bsize: number; readonly blockBytes: number }>()

/**
 * The unit of the block counts from statfs. On Linux this is `f_frsize`, which Node.js omits;
 * `bsize` is only the preferred transfer size, 256 times larger on Docker Desktop shares.
 */
function blockBytesOf(directory: string, bsize: number): number {
  if (process.platform !== 'linux') return bsize
  const cached = known.get(directory)
  if (cached?.bsize === bsize) return cached.blockBytes
  // These flags work with GNU and BusyBox `stat`. If the command fails, `bsize` is used.
  const { status, stdout } = spawnSync('stat', ['-f', '-c', '%S', '--', directory], {
    encoding: 'utf8',
    timeout: STAT_MS_MAX
  })
  const fragment = status === 0 ? Number(stdout) : 0
  const blockBytes = Number.isSafeInteger(fragment) && fragment > 0 ? fragment : bsize
  known.set(directory, { bsize, blockBytes })
  return blockBytes
}
