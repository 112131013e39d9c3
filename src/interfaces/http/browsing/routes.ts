import { errorOf, type Failure, failure, KeyMeshError } from '../../../base/protocol/errors.ts'
import { NO_MAP } from '../../backend/backend.ts'
import { clientOf } from '../../backend/client.ts'
import { BROWSING_API, type BrowsingEndpoint } from '../api/browsing.ts'
import type { HttpReply, HttpRequest } from '../exchange.ts'
import { withListingBudget } from '../files/transfers.ts'
import { targetOf } from '../output/response-output.ts'
import { requestReader } from '../request.ts'
import { DISCONNECTED } from '../request-input.ts'
import { failureOfError, sendError } from '../response.ts'
import { traceOf } from '../tracing.ts'
import { decodeUrlKey } from '../url-keys.ts'
import { findLayer } from './layers.ts'
import type { Reading } from './reading.ts'
import { listRedisKeys } from './redis-keys.ts'
import { listRows, listTables } from './tables.ts'

/** Each call reserves as much memory as a listing of this many files. */
const RESERVED_ENTRIES = 256

const readRedisKeys = requestReader(BROWSING_API.listRedisKeys)
const readTables = requestReader(BROWSING_API.listTables)
const readRows = requestReader(BROWSING_API.listRows)
const readLayer = requestReader(BROWSING_API.findLayer)

/** Resolves with the body as JSON text. */
type Read = (request: HttpRequest, open: (timeoutMs: number) => Reading) => Promise<string>

const READS: Readonly<Record<BrowsingEndpoint, Read>> = {
  listRedisKeys: async (request, open) => {
    const { query, timeoutMs } = readRedisKeys(request)
    return JSON.stringify(await listRedisKeys(open(timeoutMs), query))
  },
  listTables: async (request, open) => {
    const { query, timeoutMs } = readTables(request)
    return JSON.stringify(await listTables(open(timeoutMs), query.prefix))
  },
  listRows: async (request, open) => {
    const { query, timeoutMs } = readRows(request)
    const name = Buffer.from(decodeUrlKey(request.parameter, undefined)).toString()
    return await listRows(open(timeoutMs), name, query)
  },
  findLayer: async (request, open) => {
    const { query, timeoutMs } = readLayer(request)
    return JSON.stringify({ layer: await findLayer(open(timeoutMs), query) })
  }
}

export async function browse(name: BrowsingEndpoint, reply: HttpReply): Promise<void> {
  const { request, raw } = reply
  const backend = request.backend()
  const trace = traceOf(request)
  const ended = new AbortController()
  const end = (failed: Failure): void => ended.abort(errorOf(failed))
  let timer: NodeJS.Timeout | undefined
  raw.once('close', () => end(DISCONNECTED))
  const open = (timeoutMs: number): Reading => {
    if (backend.map() === undefined) throw errorOf(NO_MAP)
    // A scan's own timeout is per page, and it may pass many pages of flushed or expired keys.
    timer = setTimeout(end, timeoutMs, failure('timeout', `no result within ${timeoutMs} ms`))
    const call = { timeout: timeoutMs, signal: ended.signal }
    return { backend, kv: clientOf(backend, trace), options: { timeoutMs, trace }, call }
  }
  try {
    const read = () => READS[name](request, open)
    const body = await withListingBudget(targetOf(backend.output, raw), RESERVED_ENTRIES, read)
    reply.type('application/json; charset=utf-8').send(body)
  } catch (error) {
    if (!(error instanceof KeyMeshError)) throw error
    sendError(reply, failureOfError(error))
  } finally {
    clearTimeout(timer)
  }
}
