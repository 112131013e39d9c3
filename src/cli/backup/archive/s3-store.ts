import { errorMessage } from '../../../base/platform/errors.ts'
import {
  childrenOf,
  formatXml,
  parseRoot,
  textOf,
  type XmlRoot
} from '../../../interfaces/s3/xml.ts'
import type { ArchiveStore, Produce } from '../../../layers/archive/store.ts'
import { InvalidOptions } from '../../../node/options.ts'
import { printMessage } from '../../output.ts'
import type { Environment } from './aws-profile.ts'
import { type S3Call, S3Client, type S3Reply } from './s3-client.ts'

type Call = Omit<S3Call, 'signal'>

interface Upload {
  readonly key: string
  readonly uploadId: string
  readonly parts: { readonly PartNumber: number; readonly ETag: string }[]
}

/** Cloudflare R2 needs parts of equal size. S3 takes 10,000, which then hold 488 GiB. */
const PART_BYTES = 50 * 1024 * 1024
const ABORT_TIMEOUT_MS = 5_000
const IF_ABSENT = { headers: { 'if-none-match': '*' }, expects: ['PreconditionFailed'] } as const

/** Methods reject with StoreError or the reason of the signal. */
export class S3Store implements ArchiveStore {
  readonly location: string
  readonly #client: S3Client
  /** Empty, or ends with a slash. */
  readonly #prefix: string
  readonly #signal: AbortSignal | undefined
  readonly #partBytes: number

  /** Throws InvalidOptions. */
  constructor(url: string, environment: Environment, signal?: AbortSignal, partBytes = PART_BYTES) {
    this.location = url.replace(/\/+$/, '')
    const [bucket = '', ...folders] = this.location.split('/').slice(2)
    if (!/^\w[\w.-]*$/.test(bucket) || folders.some((name) => /^\.{0,2}$/.test(name)))
      throw new InvalidOptions('an S3 location must have the form s3://BUCKET[/FOLDER...]')
    this.#client = new S3Client(bucket, environment)
    this.#prefix = folders.map((name) => `${name}/`).join('')
    this.#signal = signal
    this.#partBytes = partBytes
  }

  async create(path: string, produce: Produce): Promise<boolean> {
    const key = this.#prefix + path
    let upload: Upload | undefined
    // All parts share a buffer, because the garbage collector would let many of them pile up.
    const part = Buffer.allocUnsafe(this.#partBytes)
    let size = 0
    let isComplete = false
    try {
      await produce(async (bytes) => {
        for (let at = 0; at < bytes.length;) {
          if (size === part.length) {
            upload ??= await this.#begin(key)
            await this.#addPart(upload, part)
            size = 0
          }
          const piece = bytes.subarray(at, at + part.length - size)
          part.set(piece, size)
          at += piece.length
          size += piece.length
        }
      })
      const body = part.subarray(0, size)
      if (upload === undefined)
        return (await this.#send({ method: 'PUT', key, body, ...IF_ABSENT })).code === undefined
      await this.#addPart(upload, body)
      isComplete = await this.#complete(upload)
      return isComplete
    } finally {
      if (upload !== undefined && !isComplete) await this.#abort(upload)
    }
  }

  async read(path: string, offset: number, length: number): Promise<Uint8Array | undefined> {
    const { status, code, body } = await this.#send({
      method: 'GET',
      key: this.#prefix + path,
      headers: { range: `bytes=${offset}-${offset + length - 1}` },
      expects: ['NoSuchKey', 'InvalidRange']
    })
    if (code !== undefined) return code === 'NoSuchKey' ? undefined : new Uint8Array()
    return status === 206 ? body : body.subarray(offset, offset + length)
  }

  async *list(folder: string, after?: string): AsyncGenerator<string> {
    const prefix = `${this.#prefix}${folder}/`
    let position: Record<string, string> = after ? { 'start-after': prefix + after } : {}
    for (;;) {
      const query = { 'list-type': '2', prefix, ...position }
      const call = { method: 'GET', key: '', query } as const
      const page = this.#parse(call, await this.#send(call), 'ListBucketResult')
      for (const entry of childrenOf(page, 'Contents')) {
        const name = textOf(entry, 'Key')?.slice(prefix.length)
        if (name) yield name
      }
      if (textOf(page, 'IsTruncated') !== 'true') return
      const token = textOf(page, 'NextContinuationToken')
      if (!token || token === position['continuation-token'])
        throw this.#client.error(call, 'the listing is truncated, but has no next page')
      position = { 'continuation-token': token }
    }
  }

  async delete(path: string): Promise<void> {
    await this.#send({ method: 'DELETE', key: this.#prefix + path, expects: ['NoSuchKey'] })
  }

  async #begin(key: string): Promise<Upload> {
    const call = { method: 'POST', key, query: { uploads: '' } } as const
    const root = this.#parse(call, await this.#send(call), 'InitiateMultipartUploadResult')
    const uploadId = textOf(root, 'UploadId')
    if (!uploadId) throw this.#client.error(call, 'the reply has no UploadId')
    return { key, uploadId, parts: [] }
  }

  async #addPart({ key, uploadId, parts }: Upload, body: Uint8Array): Promise<void> {
    const query = { uploadId, partNumber: String(parts.length + 1) }
    const { headers } = await this.#send({ method: 'PUT', key, query, body })
    parts.push({ PartNumber: parts.length + 1, ETag: headers.etag ?? '' })
  }

  async #complete({ key, uploadId, parts }: Upload): Promise<boolean> {
    const body = Buffer.from(formatXml({ CompleteMultipartUpload: { Part: parts } }))
    const call = { method: 'POST', key, query: { uploadId }, body, ...IF_ABSENT } as const
    const reply = await this.#send(call)
    if (reply.code !== undefined) return false
    // The status is sent before the work is done, so only the document proves the success.
    this.#parse(call, reply, 'CompleteMultipartUploadResult')
    return true
  }

  /** Also runs after Ctrl-C. A failure must not hide the error that ended the upload. */
  async #abort({ key, uploadId }: Upload): Promise<void> {
    const signal = AbortSignal.timeout(ABORT_TIMEOUT_MS)
    await this.#client
      .send({ method: 'DELETE', key, query: { uploadId }, expects: ['NoSuchUpload'], signal })
      .catch((error: unknown) =>
        printMessage(`the unfinished upload of ${key} stays in the bucket: ${errorMessage(error)}`)
      )
  }

  #send(call: Call): Promise<S3Reply> {
    return this.#client.send({ ...call, signal: this.#signal })
  }

  #parse(call: Call, { body }: S3Reply, root: string): XmlRoot {
    try {
      return parseRoot(body.toString().trimStart(), root)
    } catch (error) {
      throw this.#client.error(call, `the reply is not that of S3 (${errorMessage(error)})`)
    }
  }
}
