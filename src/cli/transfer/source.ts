import { createReadStream } from 'node:fs'
import { type FileHandle, open, stat, writeFile } from 'node:fs/promises'
import process from 'node:process'
import { addAbortSignal } from 'node:stream'
import { errorCode, errorMessage } from '../../base/platform/errors.ts'
import { InvalidOptions } from '../../node/options.ts'
import { readAt } from '../data-files/input-files.ts'
import { openTemporary } from '../data-files/temporary-file.ts'
import { CSV } from './csv.ts'
import type { Line } from './format.ts'
import { firstLineOf, JSON_LINES } from './json.ts'

const CHUNK_BYTES = 256 * 1024
/** As in the WHATWG Encoding Standard, these first two bytes declare the encoding. */
const BYTE_ORDER_MARKS: Readonly<Record<string, string>> = {
  efbb: 'utf-8',
  fffe: 'utf-16le',
  feff: 'utf-16be'
}

export interface ReadOptions {
  /** `jsonl` or `csv`. By default, input that begins with `[` or `{` is JSON. */
  readonly format?: string | undefined
  /** A label of the WHATWG Encoding Standard. A byte order mark takes precedence. */
  readonly encoding?: string | undefined
  readonly keyField?: string | undefined
}

/** The input of `keymesh import`, which is read twice: first to check it, then to write it. */
export class Source implements AsyncDisposable {
  readonly name: string
  /** How much of the input the current pass has read, from 0 to 1. */
  fraction = 0
  readonly #handle: FileHandle

  /** `-` is standard input. Rejects with InvalidOptions. */
  static async open(file: string, signal: AbortSignal): Promise<Source> {
    const name = file === '-' ? 'standard input' : file
    try {
      if (file !== '-' && (await stat(file)).isFile()) return new Source(name, await open(file))
      const stream = file === '-' ? process.stdin : createReadStream(file)
      const chunks = addAbortSignal(signal, stream)
      const copy = await openTemporary()
      await writeFile(copy, chunks)
      return new Source(name, copy)
    } catch (cause) {
      signal.throwIfAborted()
      throw new InvalidOptions(`cannot read ${name}: ${errorMessage(cause)}`, { cause })
    }
  }

  private constructor(name: string, handle: FileHandle) {
    this.name = name
    this.#handle = handle
  }

  async lines({ format, encoding, keyField }: ReadOptions): Promise<AsyncIterable<Line>> {
    const start = (await this.#chunks(encoding).next()).value ?? ''
    if (start.includes('\0')) throw this.#notText()
    const isJson = format === undefined ? /^[[{]/.test(firstLineOf(start)) : format === 'jsonl'
    return (isJson ? JSON_LINES : CSV).read({ chunks: this.#chunks(encoding), start, keyField })
  }

  async *#chunks(encoding = 'utf-8'): AsyncGenerator<string, undefined> {
    try {
      const { size } = await this.#handle.stat()
      const mark = Buffer.from(await readAt(this.#handle, 0, 2)).toString('hex')
      const decoder = new TextDecoder(BYTE_ORDER_MARKS[mark] ?? encoding, { fatal: true })
      for (let position = 0; position < size; position += CHUNK_BYTES) {
        const chunk = await readAt(this.#handle, position, CHUNK_BYTES)
        this.fraction = position / size
        yield decoder.decode(chunk, { stream: position + CHUNK_BYTES < size })
      }
    } catch (cause) {
      if (errorCode(cause) === 'ERR_ENCODING_INVALID_ENCODED_DATA') throw this.#notText()
      throw new InvalidOptions(`cannot read ${this.name}: ${errorMessage(cause)}`, { cause })
    }
  }

  #notText(): Error {
    return new InvalidOptions(
      `${this.name} is not text in the expected encoding; save it as CSV or JSON lines in UTF-8, ` +
        'or name its encoding, as in --encoding windows-1252. For a backup, use "keymesh restore"'
    )
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#handle.close()
  }
}
