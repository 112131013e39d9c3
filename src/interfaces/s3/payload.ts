import { createHash } from 'node:crypto'
import { quote } from '../http/bad-request.ts'
import { decodeChunked } from './aws-chunked.ts'
import { type Checksum, createChecksum } from './checksums.ts'
import { S3Error } from './errors.ts'
import { headerOf, type S3Request } from './request.ts'
import { type SignatureChain, UNSIGNED_PAYLOAD } from './signature.ts'

const SIGNED_CHUNKS = /^STREAMING-AWS4-HMAC-SHA256-PAYLOAD(-TRAILER)?$/
const UNSIGNED_CHUNKS = 'STREAMING-UNSIGNED-PAYLOAD-TRAILER'
const CHECKSUM_HEADER = /^(content-md5|x-amz-checksum-(?!(type|mode|algorithm)$).*)$/
const MD5 = /^[A-Za-z0-9+/]{22}==$/
/**
 * The CRC32 of an empty body. It is ignored in a URL, because the JavaScript SDK adds it to every
 * presigned PUT.
 */
const EMPTY_CRC32 = 'AAAAAA=='

/** The body of a request. Reading it fails at the end unless all its hashes and checksums match. */
export class Payload {
  /** The `x-amz-checksum-` headers, once the body has been read. */
  readonly checksums: Record<string, string> = {}
  readonly #request: S3Request
  readonly #signatures: SignatureChain | undefined
  readonly #body: AsyncIterable<Uint8Array>
  readonly #trailers = new Map<string, string>()

  /** Only a request with a version 4 signature has `signatures`. */
  constructor(
    request: S3Request,
    signatures: SignatureChain | undefined,
    body: AsyncIterable<Uint8Array>
  ) {
    this.#request = request
    this.#signatures = signatures
    this.#body = body
  }

  /**
   * Yields the body and verifies its checksums. `required` names a checksum header to compute even
   * if the client did not send it.
   */
  async *read(required?: string): AsyncGenerator<Uint8Array> {
    const announced = this.#announcedChecksums()
    const checksums = new Map(announced)
    if (required !== undefined) checksums.set(required, createChecksum(required))
    for await (const piece of this.readSigned()) {
      for (const checksum of checksums.values()) checksum.update(piece)
      yield piece
    }
    for (const [name, checksum] of checksums) {
      const actual = checksum.digest().toString('base64')
      const expected = headerOf(this.#request, name) ?? this.#trailers.get(name)
      if (announced.has(name) && actual !== expected) {
        throw new S3Error(
          'BadDigest',
          `${name} does not match the body, whose checksum is ${actual}`
        )
      }
      if (name !== 'content-md5') this.checksums[name] = actual
    }
  }

  /**
   * Like `read`, but ignores the checksum headers. Use it when those headers describe something
   * other than the request body.
   */
  readSigned(): AsyncIterable<Uint8Array> {
    const payloadHash =
      this.#signatures?.payloadHash ??
      headerOf(this.#request, 'x-amz-content-sha256') ??
      UNSIGNED_PAYLOAD
    if (payloadHash === UNSIGNED_PAYLOAD) return this.#body
    if (payloadHash === UNSIGNED_CHUNKS) return this.#readChunks(undefined)
    if (this.#signatures && SIGNED_CHUNKS.test(payloadHash))
      return this.#readChunks(this.#signatures)
    return this.#readHashed(payloadHash.toLowerCase())
  }

  async *#readHashed(expected: string): AsyncGenerator<Uint8Array> {
    const hash = createHash('sha256')
    for await (const piece of this.#body) {
      hash.update(piece)
      yield piece
    }
    if (hash.digest('hex') === expected) return
    const message = `x-amz-content-sha256 must be the hash of the body, or ${UNSIGNED_PAYLOAD}`
    throw new S3Error('XAmzContentSHA256Mismatch', message)
  }

  async *#readChunks(signatures: SignatureChain | undefined): AsyncGenerator<Uint8Array> {
    let size = 0
    for await (const piece of decodeChunked(this.#body, signatures, this.#trailers)) {
      size += piece.length
      yield piece
    }
    const expected = headerOf(this.#request, 'x-amz-decoded-content-length')
    if (expected === undefined || Number(expected) === size) return
    throw new S3Error(
      'IncompleteBody',
      `the body has ${size} bytes, but its declared length is ${quote(expected)}`
    )
  }

  #announcedChecksums(): Map<string, Checksum> {
    const { headers, query } = this.#request
    const trailers = headerOf(this.#request, 'x-amz-trailer')?.toLowerCase().split(',') ?? []
    const checksums = new Map<string, Checksum>()
    const md5 = headerOf(this.#request, 'content-md5')
    if (md5 !== undefined && !MD5.test(md5)) {
      throw new S3Error(
        'InvalidDigest',
        `Content-MD5 must be 16 bytes in base64, not ${quote(md5)}`
      )
    }
    const names = Object.keys(headers).filter((name) => CHECKSUM_HEADER.test(name))
    for (const name of [...names, ...trailers.map((text) => text.trim()).filter(Boolean)]) {
      if (query.get(name) !== EMPTY_CRC32) checksums.set(name, createChecksum(name))
    }
    return checksums
  }
}
