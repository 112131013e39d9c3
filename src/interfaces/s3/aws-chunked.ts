import { createHash } from 'node:crypto'
import { S3Error } from './errors.ts'
import type { SignatureChain } from './signature.ts'

const LINE_BYTES_MAX = 1_024
const TRAILER_LINES_MAX = 16
const LINE_FEED = 0x0a
const CHUNK_HEAD = /^([0-9a-f]{1,12})(?:;chunk-signature=(\w+))?$/i
const TRAILER_SIGNATURE = 'x-amz-trailer-signature'

type Signatures = Pick<SignatureChain, 'verifyChunk' | 'verifyTrailer'>

/**
 * Decodes a body in the `aws-chunked` encoding, and adds its trailers to `trailers`. Data is
 * yielded before its signature is checked, so the caller may commit only after the end.
 */
export async function* decodeChunked(
  body: AsyncIterable<Uint8Array>,
  signatures: Signatures | undefined,
  trailers: Map<string, string>
): AsyncGenerator<Uint8Array> {
  const source = body[Symbol.asyncIterator]()
  const reader = new BodyReader(source)
  try {
    yield* readChunks(reader, signatures)
    const signed = await readTrailers(reader, trailers)
    if (signed !== '') signatures?.verifyTrailer(signed, trailers.get(TRAILER_SIGNATURE) ?? '')
  } finally {
    await source.return?.()
  }
}

async function* readChunks(reader: BodyReader, signatures: Signatures | undefined) {
  for (;;) {
    const [, digits, signature = ''] = CHUNK_HEAD.exec((await reader.line()) ?? '') ?? []
    if (digits === undefined) throw incomplete('a chunk does not begin with its size')
    const size = Number.parseInt(digits, 16)
    const hash = signatures && createHash('sha256')
    for (let remaining = size; remaining > 0;) {
      const piece = await reader.bytes(remaining)
      remaining -= piece.length
      hash?.update(piece)
      yield piece
    }
    if (hash !== undefined) signatures?.verifyChunk(hash.digest('hex'), signature)
    if (size === 0) break
    if ((await reader.line()) !== '') throw incomplete('a chunk is longer than its declared size')
  }
}

/** Returns the text that the signature of the trailers covers. */
async function readTrailers(reader: BodyReader, trailers: Map<string, string>): Promise<string> {
  let signed = ''
  for (let count = 0; count < TRAILER_LINES_MAX; count++) {
    const line = await reader.line()
    if (line === undefined) return signed
    if (line === '') continue
    const colon = line.indexOf(':')
    if (colon < 0) throw incomplete('data follows the last chunk')
    const [name, value] = [line.slice(0, colon).toLowerCase(), line.slice(colon + 1).trim()]
    trailers.set(name, value)
    if (name !== TRAILER_SIGNATURE) signed += `${name}:${value}\n`
  }
  throw incomplete('it has too many trailers')
}

const incomplete = (reason: string): S3Error =>
  new S3Error('IncompleteBody', `the aws-chunked body is invalid: ${reason}`)

class BodyReader {
  readonly #source: AsyncIterator<Uint8Array>
  #buffered: Uint8Array = new Uint8Array(0)

  constructor(source: AsyncIterator<Uint8Array>) {
    this.#source = source
  }

  /** Returns at least one byte. */
  async bytes(countMax: number): Promise<Uint8Array> {
    if (!(await this.#fill())) throw incomplete('it ends in the middle of a chunk')
    const piece = this.#buffered.subarray(0, countMax)
    this.#buffered = this.#buffered.subarray(piece.length)
    return piece
  }

  /** Returns undefined at the end of the body. */
  async line(): Promise<string | undefined> {
    let line = ''
    while (!line.endsWith('\n') && (await this.#fill())) {
      const piece = await this.bytes(this.#buffered.indexOf(LINE_FEED) + 1 || LINE_BYTES_MAX)
      if (line.length + piece.length > LINE_BYTES_MAX) throw incomplete('a line is too long')
      line += String.fromCharCode(...piece)
    }
    return line === '' ? undefined : line.replace(/\r?\n$/, '')
  }

  async #fill(): Promise<boolean> {
    while (this.#buffered.length === 0) {
      const { done, value } = await this.#source.next()
      if (done) return false
      this.#buffered = value
    }
    return true
  }
}
