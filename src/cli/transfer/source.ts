import { createReadStream } from 'node:fs'
import { type FileHandle, open, stat, writeFile } from 'node:fs/promises'
import process from 'node:process'
import { addAbortSignal, pipeline } from 'node:stream'
import { createGunzip } from 'node:zlib'
import { errorCode, errorMessage } from '../../base/platform/errors.ts'
import { InvalidOptions } from '../../node/options.ts'
import { readAt } from '../data-files/input-files.ts'
import { openTemporary } from '../data-files/temporary-file.ts'
import { CSV } from './csv.ts'
import type { Format, Input, Line } from './format.ts'
import { firstLineOf, isPlainObject, JSON_LINES, readMembers } from './json.ts'

const CHUNK_BYTES = 256 * 1024
/** As in the WHATWG Encoding Standard, these first two bytes declare the encoding. */
const BYTE_ORDER_MARKS: Readonly<Record<string, string>> = {
  efbb: 'utf-8',
  fffe: 'utf-16le',
  feff: 'utf-16be'
}
const GZIP_MAGIC = Buffer.from('1f8b', 'hex')
const READERS: Readonly<Record<string, Format['read']>> = {
  jsonl: JSON_LINES.read,
  csv: CSV.read,
  object: readMembers
}

export interface ReadOptions {
  /** One of `READERS`. By default it is detected. */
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
  readonly #signal: AbortSignal
  #read: Format['read'] | undefined

  /** `-` is standard input. Rejects with InvalidOptions. */
  static async open(file: string, signal: AbortSignal): Promise<Source> {
    const name = file === '-' ? 'standard input' : file
    try {
      const isFile = file !== '-' && (await stat(file)).isFile()
      if (isFile) return new Source(name, await open(file), signal)
      const stream = file === '-' ? process.stdin : createReadStream(file)
      const chunks = addAbortSignal(signal, stream)
      const copy = await openTemporary()
      await writeFile(copy, chunks)
      return new Source(name, copy, signal)
    } catch (cause) {
      signal.throwIfAborted()
      throw new InvalidOptions(`cannot read ${name}: ${errorMessage(cause)}`, { cause })
    }
  }

  private constructor(name: string, handle: FileHandle, signal: AbortSignal) {
    this.name = name
    this.#handle = handle
    this.#signal = signal
  }

  async lines({ format = '', encoding, keyField }: ReadOptions): Promise<AsyncIterable<Line>> {
    await using head = this.#text(encoding)
    const start = (await head.next()).value ?? ''
    if (start.includes('\0')) throw this.#notText()
    const input = (): Input => ({ chunks: this.#text(encoding), start, keyField })
    this.#read ??= READERS[format] ?? (await this.#detect(input()))
    return this.#read(input())
  }

  /** A lone object could also be one row of JSON lines, so only the name `.json` rules that out. */
  async #detect(input: Input): Promise<Format['read']> {
    const [first] = firstLineOf(input.start)
    if (first !== '[' && first !== '{') return CSV.read
    const mayBeObject = first === '{' && !input.keyField && /\.json(\.gz)?$/i.test(this.name)
    return mayBeObject && (await isPlainObject(input)) ? readMembers : JSON_LINES.read
  }

  async *#text(encoding = 'utf-8'): AsyncGenerator<string, undefined> {
    try {
      // The name does not tell: a pipe has none, and release 0.6.0 wrote plain text to `.gz` files.
      const isGzip = GZIP_MAGIC.equals(await readAt(this.#handle, 0, GZIP_MAGIC.length))
      // The callback is empty because the iteration throws the same errors.
      const chunks = isGzip
        ? pipeline(this.#bytes(), createGunzip({ chunkSize: CHUNK_BYTES }), () => {})
        : this.#bytes()
      let decoder: InstanceType<typeof TextDecoder> | undefined
      for await (const chunk of chunks) {
        this.#signal.throwIfAborted()
        const mark = Buffer.from(chunk.subarray(0, 2)).toString('hex')
        decoder ??= new TextDecoder(BYTE_ORDER_MARKS[mark] ?? encoding, { fatal: true })
        yield decoder.decode(chunk, { stream: true })
      }
      if (decoder !== undefined) yield decoder.decode()
    } catch (cause) {
      this.#signal.throwIfAborted()
      if (errorCode(cause) === 'ERR_ENCODING_INVALID_ENCODED_DATA') throw this.#notText()
      const problem = errorCode(cause).startsWith('Z_')
        ? `its gzip data is truncated or damaged (${errorMessage(cause)})`
        : errorMessage(cause)
      throw new InvalidOptions(`cannot read ${this.name}: ${problem}`, { cause })
    }
  }

  async *#bytes(): AsyncGenerator<Uint8Array> {
    const { size } = await this.#handle.stat()
    for (let position = 0; position < size; position += CHUNK_BYTES) {
      this.fraction = position / size
      yield await readAt(this.#handle, position, CHUNK_BYTES)
    }
  }

  #notText(): Error {
    return new InvalidOptions(
      `${this.name} is not text in the expected encoding, nor such text in gzip; unpack any other ` +
        'archive, save it as CSV or JSON in UTF-8, or name its encoding, as in --encoding ' +
        'windows-1252. For a backup, use "keymesh restore"'
    )
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#handle.close()
  }
}
