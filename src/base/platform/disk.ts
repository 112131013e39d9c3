import { type Coroutine, suspend } from './coroutine.ts'
import { errorCode, isError } from './errors.ts'

/** A state of the system that makes disk operations fail although the data is intact. */
type DiskCondition = 'out-of-space' | 'unwritable' | 'temporary'

interface DiskFaultOptions extends ErrorOptions {
  readonly isDamage?: boolean
  /** Default: the condition that `cause` shows. */
  readonly condition?: DiskCondition
}

/** Each system error with its description in the C library, and on Windows if that is known. */
const SYSTEM_ERRORS: readonly (readonly [DiskCondition, code: string, description: RegExp])[] = [
  ['out-of-space', 'ENOSPC', /no space left on device|not enough space on the disk/i],
  ['out-of-space', 'EDQUOT', /quota exceeded/i],
  ['unwritable', 'EACCES', /permission denied/i],
  ['unwritable', 'EPERM', /operation not permitted/i],
  ['unwritable', 'EROFS', /read-only file system/i],
  ['temporary', 'EMFILE', /too many open files/i],
  ['temporary', 'ENFILE', /too many open files in system/i],
  ['temporary', 'ENOMEM', /cannot allocate memory/i],
  ['temporary', 'ESTALE', /stale file handle/i],
  ['temporary', 'ENOTCONN', /endpoint is not connected/i],
  ['temporary', 'ETIMEDOUT', /timed out/i],
  ['temporary', 'EBUSY', /resource busy/i]
]

/** A failed read, write or sync. Writes and syncs are never retried (see "fsyncgate"). */
export class DiskFault extends Error {
  override readonly name = 'DiskFault'
  /** The data is corrupt or unreadable, so neither a retry nor a restart helps. */
  readonly isDamage: boolean
  readonly condition: DiskCondition | undefined

  constructor(message: string, options: DiskFaultOptions = {}) {
    super(message, options)
    this.isDamage = options.isDamage ?? false
    this.condition = options.condition ?? conditionOf(options.cause)
  }
}

/** Node.js gives the code of a system error. LevelDB gives only its description, after the path. */
export function conditionOf(error: unknown): DiskCondition | undefined {
  if (error instanceof DiskFault) return error.condition
  if (!isError(error)) return undefined
  const [, description = ''] = /^IO error: .*: (.*)$/s.exec(error.message) ?? []
  const known = SYSTEM_ERRORS.find(
    ([, code, pattern]) => code === errorCode(error) || pattern.test(description)
  )
  return known?.[0] ?? conditionOf(error.cause)
}

export const isDiskDamage = (error: unknown): error is DiskFault =>
  error instanceof DiskFault && error.isDamage

/** The disk is full or a quota is used up. This can happen while free space is still reported. */
export const isOutOfSpace = (error: unknown): error is DiskFault =>
  error instanceof DiskFault && error.condition === 'out-of-space'

export const isUnwritable = (error: unknown): error is DiskFault =>
  error instanceof DiskFault && error.condition === 'unwritable'

/** The system is short of a resource, or the file system is temporarily unavailable. */
export const isTemporaryFault = (error: unknown): error is DiskFault =>
  error instanceof DiskFault && !error.isDamage && error.condition === 'temporary'

/** Another attempt may succeed without a change of the settings. */
export const mayPass = (error: unknown): boolean => isOutOfSpace(error) || isTemporaryFault(error)

/** Both sizes are Infinity if the file system has no known limit. */
export interface DiskSpace {
  readonly freeBytes: number
  readonly totalBytes: number
}

/**
 * A flat directory. File names match `[a-z0-9.-]+`. Reads and appends are synchronous because they
 * go to the page cache; syncs wait for the device.
 */
export interface Disk {
  /** Names of all files, sorted. */
  list(): string[]
  /** The size in bytes, or -1 if the file does not exist. */
  size(name: string): number
  /**
   * Up to `length` bytes from `offset`: fewer at the end of the file. Throws DiskFault.
   *
   * A frequent reader may offer `space` of that length for the result. Such a read is cheaper, but
   * can miss for one tick that another program has deleted the file.
   */
  read(name: string, offset: number, length: number, space?: Uint8Array): Uint8Array
  /**
   * Brings that range into memory without blocking, and calls `done` later. It reports no fault,
   * because `read` meets it again.
   */
  prefetch(name: string, offset: number, length: number, done: () => void): void
  /**
   * Opens or creates `name` for appending. A new file is durable only after `syncDirectory`.
   *
   * A `padded` file may have PADDING_BYTE after its last append, which later appends overwrite.
   * Their syncs are then faster, because the file's size stays the same. A crash leaves the
   * padding. `close` removes it, and blocks until that is durable.
   */
  open(name: string, mode?: 'padded'): AppendFile
  /** Blocks until the new size is durable, so use it only at startup. */
  truncate(name: string, size: number): void
  /**
   * Makes the file and its directory entry durable. It blocks, so use it only at startup. First
   * rewrites the bytes from offset `from` on: if a sync failed in an earlier process, the kernel
   * may have marked those pages as clean, and another sync would skip them.
   */
  settle(name: string, from: number): void
  /** Durable after `syncDirectory`. */
  remove(name: string): void
  /**
   * Replaces the whole content of `name`, atomically and durably. It blocks unless `done` is given;
   * such calls for one file must not overlap. A lack of space is thrown in both cases.
   */
  replace(name: string, bytes: Uint8Array, done?: Done): void
  /** Throws DiskFault. */
  space(): DiskSpace
  /** Makes creations and removals so far durable. */
  syncDirectory(done: Done): void
}

export interface AppendFile {
  /**
   * Appends all of `bytes` or throws. An out-of-space error leaves the file unchanged. The caller
   * may reuse `bytes` afterwards.
   */
  append(bytes: Uint8Array): void
  /** Calls `done` once all earlier appends are durable. Syncs of a file must not overlap. */
  sync(done: Done): void
  close(): void
}

/** Returns a disk that passes all calls to `disk`, except those that `overrides` has. */
export function overrideDisk(disk: Disk, overrides: Partial<Disk>): Disk {
  return {
    list: () => disk.list(),
    size: (name) => disk.size(name),
    read: (name, offset, length, space) => disk.read(name, offset, length, space),
    prefetch: (name, offset, length, done) => disk.prefetch(name, offset, length, done),
    open: (name, mode) => disk.open(name, mode),
    truncate: (name, size) => disk.truncate(name, size),
    settle: (name, from) => disk.settle(name, from),
    remove: (name) => disk.remove(name),
    replace: (name, bytes, done) => disk.replace(name, bytes, done),
    space: () => disk.space(),
    syncDirectory: (done) => disk.syncDirectory(done),
    ...overrides
  }
}

/** A small file whose contents the process also has in memory. */
export interface RestorableFile {
  readonly name: string
  /** May also throw the error with which a start would refuse the file. */
  isIntact(): boolean
  restore(): void
}

/** Tells a directory from a copy of its files. A copy of the whole device looks the same. */
export interface Origin {
  /** As it was when the directory was opened. */
  readonly isCopy: boolean
  /** Makes the directory the original, and all its earlier states copies. Must not overlap. */
  renew(done: Done): void
}

/** Where a real Origin is stored. Without that file, a directory counts as the original. */
export const ORIGIN_FILE = 'origin'

/** Not 0 or 0xff, so that padding differs from the sectors that a disk has erased. */
export const PADDING_BYTE = 0xa5

/** Gets the fault of a disk operation, or undefined if it has succeeded. */
export type Done = (fault: DiskFault | undefined) => void

/** Waits for a disk operation, and returns its result. Throws its fault. */
export function* awaitDisk<T = void>(
  start: (done: (fault: DiskFault | undefined, result?: T) => void) => void
): Coroutine<T> {
  const [fault, result] = yield* suspend<[DiskFault | undefined, (T | undefined)?]>((resume) => {
    start((...outcome) => resume(outcome))
  })
  if (fault !== undefined) throw fault
  return result as T
}

/** Like `awaitDisk`, but passes a fault to `onFault`. The coroutine then never resumes. */
export function awaitDiskOr<T = void>(
  onFault: (fault: DiskFault) => void,
  start: Parameters<typeof awaitDisk<T>>[0]
): Coroutine<T> {
  return suspend<T>((done) =>
    start((fault, result) => (fault ? onFault(fault) : done(result as T)))
  )
}

/** Returns undefined if the file does not exist. Throws DiskFault. */
export function readFile(disk: Pick<Disk, 'size' | 'read'>, name: string): Uint8Array | undefined {
  const size = disk.size(name)
  return size < 0 ? undefined : disk.read(name, 0, size)
}
