import { errorMessage } from '../../../base/platform/errors.ts'
import type { Logger } from '../../../base/platform/logger.ts'
import { errorOf, failure, KeyMeshError } from '../../../base/protocol/errors.ts'
import {
  checkAttributes,
  checkFolder,
  checkNewPath,
  checkPath
} from '../../../layers/files/arguments.ts'
import { deleteFile, writeFile } from '../../../layers/files/changes.ts'
import { UnsatisfiableRangeError } from '../../../layers/files/download.ts'
import { PREFIX_DEFAULT } from '../../../layers/files/layout.ts'
import { infoOf, listFolder, takePage } from '../../../layers/files/listing.ts'
import type { Store } from '../../../layers/files/store.ts'
import { clientOf } from '../../backend/client.ts'
import { LIST_LIMIT } from '../api/files.ts'
import { API } from '../api/table.ts'
import { BadRequest, quote } from '../bad-request.ts'
import type { HttpReply, HttpRequest } from '../exchange.ts'
import { writeConditionOf } from '../files/conditions.ts'
import { verifyDigests } from '../files/digests.ts'
import { Stores } from '../files/stores.ts'
import { discardBody, pickHeaders, Transfers, withListingBudget } from '../files/transfers.ts'
import { targetOf } from '../output/response-output.ts'
import { decodeParameter, requestReader } from '../request.ts'
import { RequestInput } from '../request-input.ts'
import { echoSessionToken, failureOfError, failureResponse, send } from '../response.ts'

const readGet = requestReader(API.getFile)
const readPut = requestReader(API.putFile)
const readDelete = requestReader(API.deleteFile)

/** `curl --data-binary` sends this type for any content. */
const CURL_TYPE = 'application/x-www-form-urlencoded'

export class FileRoutes {
  readonly #logger: Logger
  readonly #stores = new Stores()
  readonly #transfers = new Transfers('http')

  constructor(logger: Logger) {
    this.#logger = logger
  }

  async handle(request: HttpRequest, reply: HttpReply): Promise<void> {
    echoSessionToken(reply)
    try {
      if (request.method === 'PUT') await this.#put(request, reply)
      else if (request.method === 'DELETE') await this.#delete(request, reply)
      else await this.#get(request, reply)
    } catch (error) {
      this.#fail(reply, error)
    }
  }

  async #get(request: HttpRequest, reply: HttpReply): Promise<void> {
    const { query } = readGet(request)
    const name = pathOf(request)
    const store = await this.#open(reply, query)
    const budget = request.backend().output
    if (name === '' || name.endsWith('/')) {
      const after = query.after ? checkPath(query.after) : ''
      const entries = listFolder(store, checkFolder(name), { ...query, after })
      const limit = query.limit ?? LIST_LIMIT.default
      const list = () => takePage(entries, limit)
      const { items, hasMore } = await withListingBudget(targetOf(budget, reply.raw), limit, list)
      reply.send({ entries: items, next: hasMore ? items.at(-1)?.path : undefined })
      return
    }
    const path = checkPath(name)
    const record = await store.file(path)
    if (record === undefined) {
      const message = `the file ${quote(path)} does not exist; to list a folder, append a slash`
      throw errorOf(failure('not_found', message))
    }
    const headers = { 'cache-control': record.headers?.['cache-control'] ?? 'no-cache' }
    const { 'content-encoding': _, ...rawHeaders } = record.headers ?? {}
    const sent = query.raw ? { ...record, headers: rawHeaders } : record
    await this.#transfers.send(reply.raw, { store, path, record: sent, headers, budget })
  }

  async #put(request: HttpRequest, reply: HttpReply): Promise<void> {
    const { query } = readPut(withoutDateCondition(request))
    const { headers } = request
    const path = checkNewPath(pathOf(request))
    const type = headers['content-type'] === CURL_TYPE ? undefined : headers['content-type']
    if (type?.startsWith('multipart/form-data')) {
      throw new BadRequest('the body is a form; send the file itself, as "curl -T FILE" does')
    }
    const attributes = {
      ...checkAttributes(path, { type }),
      headers: pickHeaders(headers, ['content-encoding', 'content-disposition', 'content-language'])
    }
    const file = { path, attributes, condition: writeConditionOf(headers) }
    const input = new RequestInput(request.backend().input, reply.raw, 'http')
    const store = await this.#open(reply, query, input)
    const source = verifyDigests(this.#transfers.receive(input), headers)
    const record = await writeFile(store, { ...file, source })
    reply.header('etag', `"${record.etag}"`).send(infoOf(path, record))
  }

  async #delete(request: HttpRequest, reply: HttpReply): Promise<void> {
    const { query } = readDelete(withoutDateCondition(request))
    const path = checkPath(pathOf(request))
    const target = { path, condition: writeConditionOf(request.headers) }
    const existed = await deleteFile(await this.#open(reply, query), target)
    // Reject a trailing slash only if no file was found, because S3 clients can create such files.
    if (!existed && path.endsWith('/')) {
      throw new BadRequest(`the path ${quote(path)} is a folder; delete each of its files`)
    }
    reply.send({ existed })
  }

  #open(
    { request, raw: response }: HttpReply,
    { prefix = PREFIX_DEFAULT, timeout }: { readonly prefix?: string; readonly timeout?: number },
    input?: RequestInput
  ): Promise<Store> {
    const kv = clientOf(request.backend(), request.trace)
    return this.#stores.open(kv, { prefix, timeout, response, input })
  }

  #fail(reply: HttpReply, error: unknown): void {
    const { raw, request } = reply
    const isConnected = !request.raw.socket.destroyed
    if (raw.headersSent || !isConnected) {
      // Log only the code of a KeyMeshError, because its message may contain the path, which is
      // user data.
      const reason = error instanceof KeyMeshError ? error.code : errorMessage(error)
      if (isConnected) this.#logger.log('warn', 'download failed', { reason, trace: request.trace })
      raw.destroy()
      return
    }
    discardBody(raw)
    if (!(error instanceof UnsatisfiableRangeError)) throw error
    send(reply, { ...failureResponse(failureOfError(error)), status: 416 })
  }
}

/**
 * Hides If-Unmodified-Since from `requestReader`, which rejects it in all writes because keys have
 * no modification time. Files do have one.
 */
function withoutDateCondition({ headers, url }: HttpRequest) {
  return { url, headers: { ...headers, 'if-unmodified-since': undefined } }
}

const pathOf = (request: HttpRequest): string => decodeParameter(request, 'path')
