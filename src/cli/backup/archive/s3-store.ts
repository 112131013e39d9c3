import { hash } from 'node:crypto'
import type { CompletedPart, S3 } from '@aws-sdk/client-s3'
import { errorMessage } from '../../../base/platform/errors.ts'
import type { ArchiveStore, Produce } from '../../../layers/archive/store.ts'
import { InvalidOptions } from '../../../node/options.ts'
import { printMessage } from '../../output.ts'
import { type AwsSettings, readAwsSettings } from './aws-settings.ts'
import { S3Client, statusOf, temporary } from './s3-client.ts'

type Call<T> = (sdk: S3, options: { readonly abortSignal?: AbortSignal }) => Promise<T>

interface Upload {
  readonly target: { readonly Bucket: string; readonly Key: string; readonly UploadId: string }
  readonly parts: CompletedPart[]
}

/** Cloudflare R2 needs parts of equal size. S3 takes 10,000, which then hold 488 GiB. */
const PART_BYTES = 50 * 1024 * 1024
const ABORT_TIMEOUT_MS = 5_000
const PRECONDITION_FAILED = 412
const RANGE_NOT_SATISFIABLE = 416

/** Rejects with InvalidOptions. */
export async function openS3Store(
  url: string,
  signal?: AbortSignal,
  partBytes = PART_BYTES
): Promise<ArchiveStore> {
  return new S3Store(url, await readAwsSettings(), signal, partBytes)
}

/** Methods reject with StoreError or the reason of the signal. */
class S3Store implements ArchiveStore {
  readonly location: string
  readonly #client: S3Client
  readonly #bucket: string
  /** Empty, or ends with a slash. */
  readonly #prefix: string
  readonly #signal: AbortSignal | undefined
  readonly #partBytes: number

  /** Throws InvalidOptions. */
  constructor(
    url: string,
    settings: AwsSettings,
    signal: AbortSignal | undefined,
    partBytes: number
  ) {
    this.location = url.replace(/\/+$/, '')
    const [bucket = '', ...folders] = this.location.split('/').slice(2)
    if (!/^\w[\w.-]*$/.test(bucket) || folders.some((name) => /^\.{0,2}$/.test(name)))
      throw new InvalidOptions('an S3 location must have the form s3://BUCKET[/FOLDER...]')
    this.#client = new S3Client(settings)
    this.#bucket = bucket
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
      if (upload === undefined) return await this.#put(key, body)
      await this.#addPart(upload, body)
      isComplete = await this.#complete(upload)
      return isComplete
    } finally {
      if (upload !== undefined && !isComplete) await this.#abort(upload)
    }
  }

  read(path: string, offset: number, length: number): Promise<Uint8Array | undefined> {
    const [Bucket, Key] = [this.#bucket, this.#prefix + path]
    const Range = `bytes=${offset}-${offset + length - 1}`
    return this.#send('read', Key, async (sdk, options) => {
      try {
        const { Body, $metadata } = await sdk.getObject({ Bucket, Key, Range }, options)
        const bytes = await Body?.transformToByteArray()
        return $metadata.httpStatusCode === 206 ? bytes : bytes?.subarray(offset, offset + length)
      } catch (error) {
        if (statusOf(error) === RANGE_NOT_SATISFIABLE) return new Uint8Array()
        return ignoring('NoSuchKey')(error)
      }
    })
  }

  async *list(folder: string, after?: string): AsyncGenerator<string> {
    const [Bucket, Prefix] = [this.#bucket, `${this.#prefix}${folder}/`]
    let token: string | undefined
    do {
      const position = token
        ? { ContinuationToken: token }
        : after && { StartAfter: Prefix + after }
      const page = await this.#send('list', Prefix, async (sdk, options) => {
        const reply = await sdk.listObjectsV2({ Bucket, Prefix, ...position }, options)
        // The SDK takes any document for an empty listing.
        if (reply.Name === undefined && reply.IsTruncated === undefined) throw incomplete('listing')
        const next = reply.NextContinuationToken
        if (reply.IsTruncated && (!next || next === token)) throw incomplete('next page')
        return reply
      })
      for (const { Key } of page.Contents ?? []) {
        const name = Key?.slice(Prefix.length)
        if (name) yield name
      }
      token = page.IsTruncated ? page.NextContinuationToken : undefined
    } while (token !== undefined)
  }

  async delete(path: string): Promise<void> {
    const [Bucket, Key] = [this.#bucket, this.#prefix + path]
    await this.#send('delete', Key, (sdk, options) =>
      sdk.deleteObject({ Bucket, Key }, options).catch(ignoring('NoSuchKey'))
    )
  }

  #put(Key: string, body: Uint8Array): Promise<boolean> {
    const request = { Bucket: this.#bucket, Key, IfNoneMatch: '*', ...contentOf(body) }
    return this.#send('write', Key, (sdk, options) => isCreated(sdk.putObject(request, options)))
  }

  #begin(Key: string): Promise<Upload> {
    const Bucket = this.#bucket
    return this.#send('write', Key, async (sdk, options) => {
      const { UploadId } = await sdk.createMultipartUpload({ Bucket, Key }, options)
      if (!UploadId) throw incomplete('UploadId')
      return { target: { Bucket, Key, UploadId }, parts: [] }
    })
  }

  async #addPart({ target, parts }: Upload, body: Uint8Array): Promise<void> {
    const PartNumber = parts.length + 1
    const { ETag } = await this.#send('write', target.Key, (sdk, options) =>
      sdk.uploadPart({ ...target, PartNumber, ...contentOf(body) }, options)
    )
    parts.push({ PartNumber, ETag })
  }

  #complete({ target, parts }: Upload): Promise<boolean> {
    const request = { ...target, MultipartUpload: { Parts: parts }, IfNoneMatch: '*' }
    return this.#send('write', target.Key, (sdk, options) =>
      isCreated(
        // The status is sent before the work is done, so only the document proves the success.
        sdk.completeMultipartUpload(request, options).then(({ ETag }) => {
          if (ETag === undefined) throw incomplete('ETag')
        })
      )
    )
  }

  /** Also runs after Ctrl-C. A failure must not hide the error that ended the upload. */
  async #abort({ target }: Upload): Promise<void> {
    const abortSignal = AbortSignal.timeout(ABORT_TIMEOUT_MS)
    await this.#client
      .send((sdk) =>
        sdk.abortMultipartUpload(target, { abortSignal }).catch(ignoring('NoSuchUpload'))
      )
      .catch((error: unknown) => {
        const reason = errorMessage(error)
        printMessage(`the unfinished upload of ${target.Key} stays in the bucket: ${reason}`)
      })
  }

  async #send<T>(verb: string, key: string, call: Call<T>): Promise<T> {
    const abortSignal = this.#signal
    try {
      return await this.#client.send((sdk) => call(sdk, abortSignal ? { abortSignal } : {}))
    } catch (error) {
      abortSignal?.throwIfAborted()
      throw this.#client.errorOf(`${verb} s3://${this.#bucket}/${key}`, error)
    }
  }
}

/** A bucket with Object Lock requires the checksum. */
const contentOf = (Body: Uint8Array) => ({ Body, ContentMD5: hash('md5', Body, 'base64') })

const incomplete = (what: string): Error => temporary(new Error(`the reply has no ${what}`))

const ignoring =
  (code: string) =>
  (error: unknown): undefined => {
    if ((error as Error).name !== code) throw error
  }

async function isCreated(conditionalWrite: Promise<unknown>): Promise<boolean> {
  try {
    await conditionalWrite
    return true
  } catch (error) {
    if (statusOf(error) === PRECONDITION_FAILED) return false
    throw error
  }
}
