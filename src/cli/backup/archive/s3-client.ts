import { hash } from 'node:crypto'
import { type IncomingHttpHeaders, type IncomingMessage, request as sendHttp } from 'node:http'
import { request as sendHttps } from 'node:https'
import { setTimeout as delay } from 'node:timers/promises'
import { errorCode, errorMessage } from '../../../base/platform/errors.ts'
import { systemRandom } from '../../../base/platform/system.ts'
import { failure } from '../../../base/protocol/errors.ts'
import { transferMsMax } from '../../../base/protocol/limits.ts'
import { backOff } from '../../../client/routing/calls/retry.ts'
import { uriEncode } from '../../../interfaces/s3/request.ts'
import { authorizationOf } from '../../../interfaces/s3/signature.ts'
import { BATCH_MS } from '../../../layers/archive/step-batches.ts'
import { StoreError } from '../../../layers/archive/store.ts'
import { type AwsCredentials, type CredentialSource, credentialsOf } from './aws-credentials.ts'
import type { Environment } from './aws-profile.ts'
import { endpointOf, type S3Endpoint } from './s3-endpoint.ts'

export interface S3Call {
  readonly method: 'GET' | 'PUT' | 'POST' | 'DELETE'
  /** Empty for the bucket itself. */
  readonly key: string
  readonly query?: Readonly<Record<string, string>>
  /** With names in lower case. */
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: Uint8Array
  /** The error codes that the caller handles. */
  readonly expects?: readonly string[]
  readonly signal: AbortSignal | undefined
}

export interface S3Reply {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly body: Buffer
  /** Undefined after a success. */
  readonly code: string | undefined
}

export const SILENCE_MS_MAX = 30_000
const REPLY_BYTES_MAX = 8 * 1024 * 1024
const RETRY = { firstMs: 100, maxMs: BATCH_MS, jitter: 'equal' } as const
/** An error with the status 200 has interrupted the completion of an upload. */
const TEMPORARY_STATUSES = [200, 408, 409, 429]
const NOT_IMPLEMENTED = 501
const TEMPORARY_CODES = ['RequestTimeout', 'NoSuchUpload', 'BadDigest', 'IncompleteBody']
/** Not every server sends a document with these. */
const CODES: Readonly<Record<number, string>> = { 412: 'PreconditionFailed', 416: 'InvalidRange' }
const VERBS = { GET: 'read', PUT: 'write', POST: 'write', DELETE: 'delete' } as const

/** Sends signed requests to one bucket, and repeats them after temporary errors. */
export class S3Client {
  readonly #bucket: string
  readonly #endpoint: S3Endpoint
  readonly #credentials: CredentialSource

  constructor(bucket: string, environment: Environment) {
    this.#bucket = bucket
    this.#endpoint = endpointOf(bucket, environment)
    this.#credentials = credentialsOf(environment)
  }

  /** Rejects with StoreError or the reason of the signal. */
  async send(call: S3Call): Promise<S3Reply> {
    const { signal, expects } = call
    for (let attempt = 0; ; attempt++) {
      const keys = await this.#credentials()
      const reply = await this.#exchange(call, keys, attempt).catch(describeLoss)
      signal?.throwIfAborted()
      const isLost = typeof reply === 'string'
      if (!isLost && (reply.code === undefined || expects?.includes(reply.code))) return reply
      const error = isLost ? this.error(call, reply) : this.#refusal(call, reply)
      // Servers have many codes for expired keys, so any refusal loads them again.
      const mayPass = error.code === 'unavailable' || differ(keys, await this.#credentials(keys))
      if (!mayPass || attempt + 1 === this.#endpoint.attemptsMax) throw error
      await delay(backOff(attempt, systemRandom(), RETRY), undefined, { signal }).finally(() =>
        signal?.throwIfAborted()
      )
    }
  }

  error(
    { method, key, query }: Omit<S3Call, 'signal'>,
    reason: string,
    code: 'unavailable' | 'forbidden' | 'invalid_argument' = 'unavailable'
  ): StoreError {
    const action = `${key ? VERBS[method] : 'list'} s3://${this.#bucket}/${query?.prefix ?? key}`
    const message = `cannot ${action} at ${this.#endpoint.url.origin}: ${reason}`
    return new StoreError(failure(code, message))
  }

  #refusal(call: S3Call, { status, code = '', headers, body }: S3Reply): StoreError {
    const region = headers['x-amz-bucket-region'] ?? errorField(body, 'Region')
    const advice = region && region !== this.#endpoint.region ? `; set AWS_REGION=${region}` : ''
    const reason = [code, errorField(body, 'Message') ?? []].flat().join(': ') + advice
    if (status === NOT_IMPLEMENTED) {
      const need = call.headers?.['if-none-match'] ? '; use a server with conditional writes' : ''
      return this.error(call, reason + need, 'invalid_argument')
    }
    if (status >= 500 || TEMPORARY_STATUSES.includes(status) || TEMPORARY_CODES.includes(code))
      return this.error(call, reason)
    return this.error(call, reason, [401, 403].includes(status) ? 'forbidden' : 'invalid_argument')
  }

  async #exchange(call: S3Call, credentials: AwsCredentials, attempt: number): Promise<S3Reply> {
    const { method, key, body, signal } = call
    const { url, region, ca } = this.#endpoint
    const segments = key === '' ? [] : key.split('/').map(uriEncode)
    const urlPath = [url.pathname.replace(/\/$/, ''), ...segments].join('/') || '/'
    const query = new Map(Object.entries(call.query ?? {}))
    const signed = {
      ...call.headers,
      host: url.host,
      'x-amz-date': new Date().toISOString().replace(/[-:]|\.\d+/g, ''),
      'x-amz-content-sha256': hash('sha256', body ?? ''),
      // A bucket with Object Lock requires it.
      ...(body && { 'content-md5': hash('md5', body, 'base64') }),
      ...(credentials.sessionToken && { 'x-amz-security-token': credentials.sessionToken })
    }
    const target = { method, urlPath, query }
    const authorization = authorizationOf(target, signed, { ...credentials, region })
    const search = [...query].map((pair) => pair.map(uriEncode).join('=')).join('&')
    // Buffers on the way take a body at once, so a slow link looks like a silent server.
    const timeout = SILENCE_MS_MAX + (attempt + 1) * transferMsMax(body?.length ?? 0)
    const request = (url.protocol === 'https:' ? sendHttps : sendHttp)(url, {
      method,
      ca,
      signal,
      timeout,
      path: search === '' ? urlPath : `${urlPath}?${search}`,
      headers: { ...signed, authorization }
    })
    request.on('timeout', () => request.destroy(new Error('the server has stopped answering')))
    // An error can follow the response at once, and a request can close with neither.
    return await new Promise((resolve, reject) => {
      const onClose = (): void => reject(new Error('the server sent no reply'))
      request.on('response', (response) => {
        request.off('close', onClose)
        readReply(response, method).then(resolve, reject)
      })
      request.on('error', reject).on('close', onClose).end(body)
    })
  }
}

const differ = (a: AwsCredentials, b: AwsCredentials): boolean =>
  a.keyId !== b.keyId || a.secret !== b.secret || a.sessionToken !== b.sessionToken

function describeLoss(error: unknown): string {
  const isUntrusted = /SELF_SIGNED|^UNABLE_TO_(GET_ISSUER|VERIFY)/.test(errorCode(error))
  return errorMessage(error) + (isUntrusted ? '; name the file of its CA in AWS_CA_BUNDLE' : '')
}

async function readReply(response: IncomingMessage, method: S3Call['method']): Promise<S3Reply> {
  const chunks: Buffer[] = []
  let size = 0
  for await (const chunk of response as AsyncIterable<Buffer>) {
    size += chunk.length
    if (size > REPLY_BYTES_MAX) throw new Error(`the reply exceeds ${REPLY_BYTES_MAX} bytes`)
    chunks.push(chunk)
  }
  const { statusCode: status = 0, headers } = response
  const body = Buffer.concat(chunks)
  const hasFailed = status >= 300 || (method === 'POST' && body.includes('<Error'))
  if (!hasFailed) return { status, headers, body, code: undefined }
  const code = CODES[status] ?? errorField(body, 'Code') ?? `HTTP status ${status}`
  return { status, headers, body, code }
}

/** Uses no parser, because a proxy may answer with any text. */
const errorField = (body: Buffer, name: string): string | undefined =>
  new RegExp(`<${name}>([^<\\p{Cc}]{1,300})`, 'u').exec(body.toString())?.[1]
