import { closeSync, constants, fstatSync, openSync, statSync, writeSync } from 'node:fs'
import { resolve } from 'node:path'
import process from 'node:process'

export type Descriptor = 1 | 2

/** Appends to the file at a path. If that file is renamed or deleted, a new one is created. */
export class RotatedFile {
  readonly #path: string
  #file: { readonly descriptor: number; readonly inode: bigint }

  /** Throws if the file cannot be opened. */
  constructor(path: string) {
    this.#path = resolve(path)
    this.#file = this.#open()
  }

  /** Returns the number of bytes written. Throws system errors. */
  write(bytes: Uint8Array): number {
    const { descriptor, inode } = this.#file
    if (statSync(this.#path, { bigint: true, throwIfNoEntry: false })?.ino !== inode) {
      this.#file = this.#open()
      closeSync(descriptor)
    }
    return writeSync(this.#file.descriptor, bytes)
  }

  close(): void {
    closeSync(this.#file.descriptor)
  }

  #open(): { readonly descriptor: number; readonly inode: bigint } {
    const { O_WRONLY, O_APPEND, O_CREAT, O_NONBLOCK } = constants
    const descriptor = openSync(this.#path, O_WRONLY | O_APPEND | O_CREAT | O_NONBLOCK, 0o600)
    return { descriptor, inode: fstatSync(descriptor, { bigint: true }).ino }
  }
}

/**
 * Returns a writer that does not block on a pipe or terminal. It reopens the descriptor if
 * possible, because setting O_NONBLOCK on the inherited one would also affect the shell and the
 * child processes that share it.
 */
export function nonBlockingWriter(descriptor: Descriptor): (bytes: Uint8Array) => number {
  if (fstatSync(descriptor).isFile() || process.platform === 'win32') {
    return (bytes) => writeSync(descriptor, bytes)
  }
  const reopened = reopen(descriptor)
  if (reopened !== undefined) return (bytes) => writeSync(reopened, bytes)
  return (bytes) => {
    const { _handle: handle } = streamOf(descriptor)
    handle?.setBlocking?.(false)
    try {
      return writeSync(descriptor, bytes)
    } finally {
      handle?.setBlocking?.(true)
    }
  }
}

/** Opens the descriptor again through /proc. Returns undefined if that fails, as for a socket. */
function reopen(descriptor: Descriptor): number | undefined {
  const { O_WRONLY, O_NONBLOCK, O_NOCTTY } = constants
  try {
    return openSync(`/proc/self/fd/${descriptor}`, O_WRONLY | O_NONBLOCK | O_NOCTTY)
  } catch {
    return undefined
  }
}

/**
 * Returns stdout or stderr, typed to expose its libuv handle. The blocking mode can be changed only
 * through that handle.
 */
function streamOf(descriptor: Descriptor): {
  readonly _handle?: { setBlocking?(on: boolean): number } | null
} {
  return (descriptor === 1 ? process.stdout : process.stderr) as ReturnType<typeof streamOf>
}
