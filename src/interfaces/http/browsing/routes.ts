import { errorOf, type Failure, failure } from '../../../base/protocol/errors.ts'
import { NO_MAP } from '../../backend/backend.ts'
import { clientOf } from '../../backend/client.ts'
import type { BROWSING_API } from '../api/browsing.ts'
import type { EndpointCall, Routes } from '../endpoint-call.ts'
import { JSON_TYPE } from '../exchange.ts'
import { withListingBudget } from '../files/transfers.ts'
import { targetOf } from '../output/response-output.ts'
import { DISCONNECTED } from '../request-input.ts'
import { decodeUrlKey } from '../url-keys.ts'
import { findLayer } from './layers.ts'
import type { Reading } from './reading.ts'
import { listRedisKeys } from './redis-keys.ts'
import { listRows, listTables } from './tables.ts'

/** Each call reserves as much memory as a listing of this many files. */
const RESERVED_ENTRIES = 256

export const BROWSING_ROUTES: Routes<keyof typeof BROWSING_API> = {
  listRedisKeys: (call) =>
    browse(call, async (reading) => JSON.stringify(await listRedisKeys(reading, call.query))),
  listTables: (call) =>
    browse(call, async (reading) => JSON.stringify(await listTables(reading, call.query.prefix))),
  listRows: (call) => {
    const name = Buffer.from(decodeUrlKey(call.reply.request.parameter, undefined)).toString()
    return browse(call, (reading) => listRows(reading, name, call.query))
  },
  findLayer: (call) =>
    browse(call, async (reading) => JSON.stringify({ layer: await findLayer(reading, call.query) }))
}

/** `read` resolves with the body as JSON text. */
async function browse(
  { reply, backend, options }: Pick<EndpointCall, 'reply' | 'backend' | 'options'>,
  read: (reading: Reading) => Promise<string>
): Promise<void> {
  if (backend.map() === undefined) throw errorOf(NO_MAP)
  const { timeoutMs, trace } = options
  const ended = new AbortController()
  const end = (failed: Failure): void => ended.abort(errorOf(failed))
  reply.raw.once('close', () => end(DISCONNECTED))
  const target = targetOf(backend.output, reply.raw)
  const body = await withListingBudget(target, RESERVED_ENTRIES, async () => {
    // A scan's own timeout is per page, and it may pass many pages of flushed or expired keys.
    using _timer = setTimeout(
      end,
      timeoutMs,
      failure('timeout', `no result within ${timeoutMs} ms`)
    )
    const call = { timeout: timeoutMs, signal: ended.signal }
    return await read({ backend, kv: clientOf(backend, trace), options, call })
  })
  reply.type(JSON_TYPE).send(body)
}
