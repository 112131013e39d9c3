import { createReadStream } from 'node:fs'
import { type FileHandle, open, stat, writeFile } from 'node:fs/promises'
import process from 'node:process'
import { addAbortSignal } from 'node:stream'
import { errorMessage } from '../../base/platform/errors.ts'
import { InvalidOptions } from '../../node/options.ts'
import { readAt } from '../data-files/input-files.ts'
import { openTemporary } from '../data-files/temporary-file.ts'
import { CSV } from './csv.ts'
import type { Line } from './format.ts'
import { firstLineOf, JSON_LINES } from './json.ts'

const CHUNK_BYTES = 256 * 1024
const UTF_16_MARKS: Readonly<Record<string, string>> = { fffe: 'utf-16le', feff: 'utf-16be' }
const UTF_8_MARK = 'efbbbf'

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
    const start = (await this.#chunks(encoding).next()).value?.toString() ?? ''
    if (start.includes('\0')) {
      const advice = 'save it as CSV or JSON lines in UTF-8, or use "keymesh restore" for a backup'
      throw new InvalidOptions(`${this.name} is not a text file; ${advice}`)
    }
    const isJson = format === undefined ? /^[[{]/.test(firstLineOf(start)) : format === 'jsonl'
    return (isJson ? JSON_LINES : CSV).read({ chunks: this.#chunks(encoding), start, keyField })
  }

  /** Converts the text to UTF-8, and drops the byte order mark. */
  async *#chunks(given: string | undefined): AsyncGenerator<Buffer, undefined> {
    try {
      const { size } = await this.#handle.stat()
      const mark = (await this.#read(0)).toString('hex', 0, 3)
      const encoding = mark === UTF_8_MARK ? undefined : (UTF_16_MARKS[mark.slice(0, 4)] ?? given)
      const decoder = encoding && new TextDecoder(encoding, { fatal: true })
      for (let position = mark === UTF_8_MARK ? 3 : 0; position < size; position += CHUNK_BYTES) {
        const chunk = await this.#read(position)
        this.fraction = position / size
        yield decoder ? Buffer.from(decoder.decode(chunk, { stream: true })) : chunk
      }
      if (decoder) yield Buffer.from(decoder.decode())
    } catch (cause) {
      throw new InvalidOptions(`cannot read ${this.name}: ${errorMessage(cause)}`, { cause })
    }
  }

  async #read(position: number): Promise<Buffer> {
    return Buffer.from(await readAt(this.#handle, position, CHUNK_BYTES))
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#handle.close()
  }
}
