import { randomBytes } from 'node:crypto'
import { existsSync, realpathSync, statSync } from 'node:fs'
import { link, open, opendir, rename } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import process from 'node:process'
import { DiskFault, mayPass } from '../../base/platform/disk.ts'
import { errorCode, errorMessage, openErrorMessage } from '../../base/platform/errors.ts'
import { removeTemporary } from '../../base/platform/temporary-files.ts'
import { syncParentNow } from '../../core/storage/disk/directory-sync.ts'
import { InvalidOptions } from '../../node/options.ts'
import { OutputError, writeStdout } from '../output.ts'

export const STANDARD_STREAM = '-'
export const PARTIAL_SUFFIX = '.partial'
/** A partial file that has not grown for this long was left by a killed process. */
export const ABANDONED_MS = 3_600_000
/** The same on a full disk. A writer that was only paused fails, and tries again. */
export const STALLED_MS = 60_000
/** Syncing in steps avoids one long sync, which would delay a node on the same disk. */
const SYNC_BYTES = 16 * 1024 * 1024

/**
 * Keeps the temporary file's name within 255 bytes, with its suffixes and 3 bytes per UTF-16 unit.
 */
const PARTIAL_NAME_LENGTH_MAX = 79

/**
 * Includes aliases such as /dev/stdout. Treating one as a file would replace the redirect's target.
 */
export const isStandardOutput = (path: string): boolean =>
  [STANDARD_STREAM, '/dev/stdout', '/dev/fd/1', '/proc/self/fd/1'].includes(path)

/** The names of the partial files that this process is writing. */
const ownPartials = new Set<string>()

export type Write = (bytes: Uint8Array) => Promise<void>

interface Output {
  readonly target: string
  readonly action: string
  readonly mode: number
  /** Gives the complete file its name. */
  readonly publish: (partial: string, target: string) => Promise<void>
}

/**
 * Runs `work`, which writes the file. A regular file gets its name only when it is complete and
 * durable, so a failure leaves an earlier file of that name intact.
 */
export async function withOutput<T>(
  path: string,
  work: (write: Write) => Promise<T>,
  mode = 0o600
): Promise<T> {
  if (isStandardOutput(path)) {
    if (!process.stdout.isTTY) return await work(writeToPipe)
    throw new InvalidOptions('standard output is a terminal; redirect it, or name a file')
  }
  const action = `write ${path}`
  const refuse = (cause: unknown): never => refuseOutput(action, cause)
  const status = existsSync(path) ? statSync(path) : undefined
  if (status?.isDirectory()) refuse('it is a directory; name a file in it')
  if (status?.isFile() === false) {
    await using device = await open(path, 'w').catch(refuse)
    return await work((bytes) => withDiskFault(action, () => device.writeFile(bytes)))
  }
  const target = status === undefined ? path : realpathSync(path)
  return await withPartial({ target, action, mode, publish: rename }, work)
}

/** Like `withOutput`, but returns false instead of replacing a file. */
export async function createOutput(
  target: string,
  work: (write: Write) => Promise<unknown>
): Promise<boolean> {
  let isCreated = true
  const publish = (partial: string): Promise<void> =>
    link(partial, target).catch((error: unknown) => {
      if (errorCode(error) !== 'EEXIST') throw error
      isCreated = false
    })
  await withPartial({ target, action: `write ${target}`, mode: 0o600, publish }, work)
  return isCreated
}

/** Throws DiskFault if another attempt may succeed, and otherwise InvalidOptions. */
export function refuseOutput(action: string, cause: unknown): never {
  const message = `cannot ${action}: ${openErrorMessage(cause)}`
  const fault = new DiskFault(message, { cause })
  if (mayPass(fault)) throw fault
  throw new InvalidOptions(message, { cause })
}

async function withPartial<T>(
  { target, action, mode, publish }: Output,
  work: (write: Write) => Promise<T>
): Promise<T> {
  const stem = join(dirname(target), basename(target).slice(0, PARTIAL_NAME_LENGTH_MAX))
  const partial = `${stem}.${randomBytes(4).toString('hex')}${PARTIAL_SUFFIX}`
  const handle = await open(partial, 'wx', mode).catch((cause) => refuseOutput(action, cause))
  ownPartials.add(basename(partial))
  let unsyncedBytes = 0
  const write = async (bytes: Uint8Array): Promise<void> => {
    await handle.writeFile(bytes)
    unsyncedBytes += bytes.length
    if (unsyncedBytes < SYNC_BYTES) return
    unsyncedBytes = 0
    await handle.datasync()
  }
  try {
    const result = await work((bytes) => withDiskFault(action, () => write(bytes)))
    await withDiskFault(action, async () => {
      await handle.sync()
      await handle.close()
      await publish(partial, target)
      syncParentNow(target)
    })
    return result
  } finally {
    ownPartials.delete(basename(partial))
    await withDiskFault(action, () => handle.close().finally(() => removeTemporary(partial)))
  }
}

/** Deletes the partial files of killed writers, which have not grown for `ageMs`. */
export async function removePartials(
  directory: string,
  names: RegExp,
  ageMs: number
): Promise<void> {
  if (!existsSync(directory)) return
  for await (const { name } of await opendir(directory)) {
    if (!names.test(name) || ownPartials.has(name)) continue
    const path = join(directory, name)
    const status = statSync(path, { throwIfNoEntry: false })
    if (status?.isFile() && Date.now() - status.mtimeMs > ageMs) removeTemporary(path)
  }
}

export const withKeepAdvice = (cause: DiskFault): DiskFault =>
  new DiskFault(`${cause.message}; add space, or restart with a lower --keep`, { cause })

/** Runs file operations, and reports their failure as a DiskFault that names `action`. */
export async function withDiskFault<T>(action: string, run: () => Promise<T>): Promise<T> {
  try {
    return await run()
  } catch (cause) {
    throw new DiskFault(`cannot ${action}: ${errorMessage(cause)}`, { cause })
  }
}

async function writeToPipe(bytes: Uint8Array): Promise<void> {
  if (await writeStdout(bytes)) return
  throw new OutputError(
    'the backup is incomplete: the program that was reading standard output has exited'
  )
}
