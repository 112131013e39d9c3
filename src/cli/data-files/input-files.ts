import { createReadStream } from 'node:fs'
import { type FileHandle, open, readdir, stat } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import process from 'node:process'
import { addAbortSignal, type Readable } from 'node:stream'
import type { DiskFault } from '../../base/platform/disk.ts'
import { errorCode, errorMessage } from '../../base/platform/errors.ts'
import type { BackupHeader } from '../../layers/backup-files/file-format.ts'
import {
  BackupReader,
  type ByteSource,
  InvalidBackup
} from '../../layers/backup-files/file-reader.ts'
import { InvalidOptions } from '../../node/options.ts'
import { PARTIAL_SUFFIX, STANDARD_STREAM, type Write, withDiskFault } from './output-file.ts'
import { openTemporary, withTemporaryFault } from './temporary-file.ts'

/** When searching a directory for an earlier backup, skip files that fail with these errors. */
const UNREADABLE = new Set(['ENOENT', 'ENOTDIR', 'EACCES', 'EPERM', 'ELOOP'])

export interface BackupFile extends ByteSource {
  readonly path: string
  readonly size: number
  readonly header: BackupHeader
}

/**
 * Backups that build on each other, oldest first. `problem` is set if an even older one is missing.
 */
export interface Chain {
  readonly files: readonly BackupFile[]
  readonly newest: BackupFile
  readonly problem: string | undefined
}

/**
 * Opens backup files. They stay open until disposal, so that a restore reads what it has verified
 * even if `keymesh backup --every` deletes the files meanwhile.
 */
export class InputFiles implements AsyncDisposable {
  readonly #signal: AbortSignal | undefined
  readonly #handles: FileHandle[] = []

  constructor(signal?: AbortSignal) {
    this.#signal = signal
  }

  /** Rejects with InvalidOptions, InvalidBackup or DiskFault. */
  async openAll(paths: readonly string[]): Promise<readonly BackupFile[]> {
    const files: BackupFile[] = []
    for (const path of paths) files.push(await this.#open(path))
    return files
  }

  /**
   * Returns each file in `given` with the backups that it builds on, oldest first. A file that is
   * part of a newer file's chain gets no chain of its own.
   */
  async chainsOf(given: readonly BackupFile[]): Promise<readonly Chain[]> {
    const chains: Chain[] = []
    const used = new Set<string>()
    for (const file of given.toSorted((a, b) => b.header.counter - a.header.counter)) {
      if (used.has(file.header.id)) continue
      const chain = await this.#chainOf(file, given)
      for (const { header } of chain.files) used.add(header.id)
      chains.unshift(chain)
    }
    return chains
  }

  /** Stores what `produce` writes in an unlinked temporary file, and opens that. */
  async temporary(name: string, produce: (write: Write) => Promise<unknown>): Promise<ByteSource> {
    return sourceOf(name, await this.#writeTemporary(produce), this.#signal)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#handles.map((handle) => handle.close()))
  }

  async #chainOf(newest: BackupFile, given: readonly BackupFile[]): Promise<Chain> {
    const files = [newest]
    for (let file = newest; file.header.base !== undefined;) {
      const { id, path } = file.header.base
      const base =
        given.find(({ header }) => header.id === id) ??
        (await this.#find(id, dirname(file.path), path))
      // A base must have a lower revision counter than the backup built on it. This rules out
      // cycles.
      if (base === undefined || base.header.counter >= file.header.counter) {
        const problem =
          `${file.name} builds on the earlier backup ${path}, which is missing, damaged or ` +
          'overwritten by another backup'
        return { files, newest, problem }
      }
      files.unshift(base)
      file = base
    }
    return { files, newest, problem: undefined }
  }

  /**
   * Finds the backup `id` at the `recorded` path or, in case it was renamed, anywhere in
   * `directory`.
   */
  async #find(id: string, directory: string, recorded: string): Promise<BackupFile | undefined> {
    const others = (await unlessUnreadable(directory, () => readdir(directory))) ?? []
    const complete = others.filter((name) => !name.endsWith(PARTIAL_SUFFIX))
    for (const name of new Set([recorded, basename(recorded), ...complete])) {
      const path = join(directory, name)
      if ((await peekHeader(path))?.id === id) return await this.#open(path)
    }
    return undefined
  }

  async #open(path: string): Promise<BackupFile> {
    const name = path === STANDARD_STREAM ? 'standard input' : path
    const handle = await this.#openHandle(path)
    const source = sourceOf(name, handle, this.#signal)
    const { header } = await BackupReader.open(source)
    return { ...source, path, header, size: (await handle.stat()).size }
  }

  async #openHandle(path: string): Promise<FileHandle> {
    if (path === STANDARD_STREAM) {
      if (!process.stdin.isTTY) return await this.#copyOf(process.stdin)
      throw new InvalidOptions('standard input is a terminal; use a file or a pipe')
    }
    const refuse = (cause: unknown): never => {
      throw new InvalidOptions(`cannot read ${path}: ${errorMessage(cause)}`, { cause })
    }
    const status = await stat(path).catch(refuse)
    if (status.isFIFO()) return await this.#copyOf(createReadStream(path))
    if (status.isDirectory()) refuse('it is a directory; name one of the backups in it')
    const handle = await open(path).catch(refuse)
    this.#handles.push(handle)
    return handle
  }

  /** Copies a pipe into an unlinked temporary file, so that the input can be read repeatedly. */
  #copyOf(input: Readable): Promise<FileHandle> {
    const chunks = this.#signal === undefined ? input : addAbortSignal(this.#signal, input)
    return this.#writeTemporary(async (write) => {
      for await (const chunk of chunks) await write(chunk as Uint8Array)
    })
  }

  async #writeTemporary(produce: (write: Write) => Promise<unknown>): Promise<FileHandle> {
    return await withTemporaryFault('the input', async () => {
      const handle = await openTemporary()
      this.#handles.push(handle)
      await produce((bytes) => handle.writeFile(bytes))
      return handle
    }).finally(() => this.#signal?.throwIfAborted())
  }
}

/** Throws InvalidBackup if a file of the chain is missing. */
export function requireComplete({ problem }: Chain): void {
  if (problem === undefined) return
  throw new InvalidBackup(
    `${problem}. Put that backup into the same directory, or pass its path as another argument`
  )
}

export function readersOf({ files }: Chain): Promise<readonly BackupReader[]> {
  return Promise.all(files.map((file) => BackupReader.open(file)))
}

/** Returns undefined unless `path` is a readable file that begins like a backup. */
export function peekHeader(path: string): Promise<BackupHeader | undefined> {
  return unlessUnreadable(path, async () => {
    if (!(await stat(path)).isFile()) return undefined
    await using handle = await open(path)
    return (await BackupReader.open(sourceOf(path, handle))).header
  })
}

function unlessUnreadable<T>(path: string, read: () => Promise<T>): Promise<T | undefined> {
  return withDiskFault(`read ${path}`, () =>
    read().catch((error: unknown) => {
      if (error instanceof InvalidBackup || UNREADABLE.has(errorCode(error))) return undefined
      throw error
    })
  )
}

export function sourceOf(name: string, handle: FileHandle, signal?: AbortSignal): ByteSource {
  const read = async (offset: number, length: number): Promise<Uint8Array> => {
    signal?.throwIfAborted()
    const action = `read ${name} at byte ${offset}`
    return await withDiskFault(action, () => readAt(handle, offset, length)).catch(asDamage)
  }
  return { name, read }
}

/** Returns fewer than `length` bytes only at the end of the file. */
export async function readAt(file: FileHandle, at: number, length: number): Promise<Uint8Array> {
  const bytes = new Uint8Array(length)
  let filled = 0
  while (filled < length) {
    const { bytesRead } = await file.read(bytes, filled, length - filled, at + filled)
    if (bytesRead === 0) break
    filled += bytesRead
  }
  return bytes.subarray(0, filled)
}

/** A disk that checks its data answers with an error instead of wrong bytes. */
function asDamage(fault: DiskFault): never {
  throw errorCode(fault.cause) === 'EIO'
    ? new InvalidBackup(fault.message, { cause: fault })
    : fault
}
