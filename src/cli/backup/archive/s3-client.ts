import { request as http, type IncomingMessage } from 'node:http'
import { request as https } from 'node:https'
import { Readable } from 'node:stream'
import { S3 } from '@aws-sdk/client-s3'
import { buildQueryString, type HttpResponse } from '@smithy/core/protocols'
import { errorCode, errorMessage } from '../../../base/platform/errors.ts'
import { realClock, realTimers } from '../../../base/platform/system.ts'
import { failure } from '../../../base/protocol/errors.ts'
import { transferMsMax } from '../../../base/protocol/limits.ts'
import { StoreError } from '../../../layers/archive/store.ts'
import { type Credentials, credentialsOf, type RequestHandler } from './aws-credentials.ts'
import type { AwsSettings } from './aws-settings.ts'

/** What the SDK adds to an error. Only a reply has a status. */
interface SdkError extends Error {
  readonly $metadata?: { readonly httpStatusCode?: number }
  readonly $response?: { readonly headers: Readonly<Record<string, string>> }
  /** Missing if the reply was no document of S3. */
  readonly $fault?: string
  readonly Region?: string
  $retryable?: object
}

export const SILENCE_MS_MAX = 30_000
const REPLY_BYTES_MAX = 8 * 1024 * 1024
/** An error with the status 200 has interrupted the reply. */
const TEMPORARY_STATUSES = [200, 408, 409, 429]
const TEMPORARY_CODES = ['RequestTimeout', 'NoSuchUpload', 'BadDigest', 'IncompleteBody']
const NOT_IMPLEMENTED = 501

export const statusOf = (error: unknown): number | undefined =>
  (error as SdkError).$metadata?.httpStatusCode

/** The AWS SDK, with the retries, timeouts and errors that an archive needs. */
export class S3Client {
  readonly #sdk: S3
  readonly #settings: AwsSettings
  readonly #credentials: Credentials

  /** Throws InvalidOptions. */
  constructor(settings: AwsSettings) {
    this.#settings = settings
    const requestHandler = bufferingHandler(settings.ca)
    const time = { clock: realClock, timers: realTimers }
    this.#credentials = credentialsOf(settings, time, requestHandler)
    this.#sdk = new S3({
      ...settings.client,
      credentials: this.#credentials.provider,
      requestHandler,
      // Many servers other than AWS lack these three.
      requestChecksumCalculation: 'WHEN_REQUIRED',
      responseChecksumValidation: 'WHEN_REQUIRED',
      expectContinueHeader: false
    })
    this.#sdk.middlewareStack.add((next) => (request) => next(request).catch(markIfTemporary), {
      step: 'finalizeRequest',
      priority: 'low'
    })
  }

  /** Servers have many codes for expired keys, so any refusal loads the keys again. */
  async send<T>(call: (sdk: S3) => Promise<T>): Promise<T> {
    const keys = await this.#keys()
    try {
      return await call(this.#sdk)
    } catch (error) {
      if (![400, 401, 403].includes(statusOf(error) ?? 0)) throw error
      this.#credentials.forget()
      if ((await this.#keys()) === keys) throw error
      return await call(this.#sdk)
    }
  }

  /** `action` is such as "read s3://bucket/key". */
  errorOf(action: string, cause: unknown): StoreError {
    const error = cause as SdkError
    const { endpoint = 'AWS', region } = this.#settings.client
    const status = statusOf(error)
    const message = `cannot ${action} at ${endpoint}: ${reasonOf(error)}${adviceFor(error, region)}`
    const refusal = status === 401 || status === 403 ? 'forbidden' : 'invalid_argument'
    return new StoreError(failure(error.$retryable ? 'unavailable' : refusal, message), { cause })
  }

  async #keys(): Promise<string> {
    const { accessKeyId, secretAccessKey, sessionToken } = await this.#sdk.config.credentials()
    return [accessKeyId, secretAccessKey, sessionToken].join()
  }
}

/** The SDK then repeats the request. */
export const temporary = (error: Error): Error => Object.assign(error, { $retryable: {} })

function markIfTemporary(error: SdkError): never {
  const status = statusOf(error) ?? 0
  const isTemporary =
    (status >= 500 && status !== NOT_IMPLEMENTED) ||
    TEMPORARY_STATUSES.includes(status) ||
    TEMPORARY_CODES.includes(error.name)
  throw isTemporary ? temporary(error) : error
}

/** The SDK's handler repeats no download that breaks off, and hangs after a status 101. */
function bufferingHandler(ca: string | undefined): RequestHandler {
  const exchange: RequestHandler['handle'] = async (request, { abortSignal } = {}) => {
    const { protocol, hostname, port, method, headers, body } = request
    const path = [request.path, buildQueryString(request.query)].filter(Boolean).join('?')
    // Buffers on the way take a body at once, so a slow link looks like a silent server.
    const timeout = SILENCE_MS_MAX + transferMsMax(body?.length ?? 0)
    const options = { port, method, path, headers, ca, timeout, signal: abortSignal as AbortSignal }
    const reply = await new Promise<IncomingMessage>((resolve, reject) => {
      const sent = (protocol === 'https:' ? https : http)(`${protocol}//${hostname}`, options)
      sent.on('timeout', () => sent.destroy(new Error('the server has stopped answering')))
      sent.on('close', () => reject(new Error('the server sent no reply')))
      sent.on('response', resolve).on('error', reject).end(body)
    })
    const chunks: Buffer[] = []
    let size = 0
    for await (const chunk of reply as AsyncIterable<Buffer>) {
      size += chunk.length
      if (size > REPLY_BYTES_MAX) throw new Error(`the reply exceeds ${REPLY_BYTES_MAX} bytes`)
      chunks.push(chunk)
    }
    const head = { statusCode: reply.statusCode, headers: reply.headers } as HttpResponse
    return { response: { ...head, body: Readable.from(chunks) } }
  }
  return {
    handle: (...args) => exchange(...args).catch((e: Error) => Promise.reject(temporary(e)))
  }
}

function reasonOf(error: SdkError): string {
  const status = statusOf(error)
  if (status === undefined) return errorMessage(error)
  if (error.$fault === undefined || error.name === 'Unknown') return `HTTP status ${status}`
  return `${error.name}: ${errorMessage(error)}`
}

function adviceFor(error: SdkError, region: string): string {
  const actual = error.$response?.headers['x-amz-bucket-region'] ?? error.Region ?? region
  if (actual !== region) return `; set AWS_REGION=${actual}`
  if (statusOf(error) === NOT_IMPLEMENTED) return '; use a server with conditional writes'
  const isUntrusted = /SELF_SIGNED|^UNABLE_TO_(GET_ISSUER|VERIFY)/.test(errorCode(error))
  if (isUntrusted) return '; name the file of its CA in AWS_CA_BUNDLE'
  return error.name === 'CredentialsProviderError' ? '; check the AWS keys, profile or role' : ''
}
