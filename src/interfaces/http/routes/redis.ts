import { spawn } from '../../../base/platform/coroutine.ts'
import { realClock, realTimers, systemRandom } from '../../../base/platform/system.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import { DATABASES } from '../../../base/protocol/redis/databases.ts'
import { toByteString } from '../../../client/redis/byte-string.ts'
import type { RemoteRedis } from '../../../client/redis/remote-call.ts'
import type { ValuePage } from '../../../client/redis/value-reader.ts'
import type { MayHold } from '../../../client/routing/calls/types.ts'
import type { Backend } from '../../backend/backend.ts'
import { BadRequest } from '../bad-request.ts'
import type { EndpointCall } from '../endpoint-call.ts'
import { JSON_TYPE } from '../exchange.ts'
import { redisJson } from '../json-bytes.ts'
import { BudgetedRead } from '../output/budgeted-read.ts'
import { targetOf } from '../output/response-output.ts'
import { failureResponse, type ResponseParts, send } from '../response.ts'
import { decodeUrlKey } from '../url-keys.ts'

const remotes = new WeakMap<Backend, RemoteRedis>()

export async function redisValue(call: EndpointCall<'redisValue'>): Promise<void> {
  const { reply, backend, query } = call
  const { timeoutMs, trace } = call.options
  const [, databaseText, keyText] = /^(\d{1,2})\/(.*)$/s.exec(reply.request.parameter) ?? []
  const database = Number(databaseText)
  if (keyText === undefined || database >= DATABASES) {
    throw new BadRequest(`the path must be /v1/redis/N/KEY, with N from 0 to ${DATABASES - 1}`)
  }
  const key = toByteString(decodeUrlKey(keyText, query.encoding))
  const { cursor } = query
  const part = cursor === undefined ? { pagingCall: '?cursor=0' } : { cursor }
  // Import on first use, so that a node that serves no Redis keys never loads the Redis modules.
  const { readValue } = await import('../../../client/redis/value-reader.ts')
  const remote = await remoteOf(backend)
  const missing = failure('not_found', `the key does not exist in database ${database}`)
  const start = (remainingMs: number, mayHold: MayHold, end: (response: ResponseParts) => void) => {
    const read = readValue(remote, { database, key, ...part }, { timeoutMs: remainingMs, trace })
    spawn(read, (outcome) => {
      if (!outcome.ok) end(failureResponse(outcome.failure))
      else if (outcome.value === undefined) end(failureResponse(missing))
      else {
        const response = pageResponse(outcome.value, cursor !== undefined)
        mayHold(response.body.length)
        end(response)
      }
    })
    return () => {}
  }
  const response = await new Promise<ResponseParts>((done) => {
    const fail = (failed: Failure): void => done(failureResponse(failed))
    new BudgetedRead(targetOf(backend.output, reply.raw), { timeoutMs, start, done, fail }).start()
  })
  send(reply, response)
}

export async function remoteOf(backend: Backend): Promise<RemoteRedis> {
  const known = remotes.get(backend)
  if (known !== undefined) return known
  const { RemoteRedis } = await import('../../../client/redis/remote-call.ts')
  const remote = new RemoteRedis({
    call: (operation, options, done) => backend.call(operation, options, done),
    clock: realClock,
    timers: realTimers,
    random: systemRandom(),
    get view() {
      return backend.view()
    }
  })
  remotes.set(backend, remote)
  return remote
}

function pageResponse({ entry, cursor }: ValuePage, isPaged: boolean) {
  const { type, value, expiresIn } = entry
  const headers: Record<string, string> = {
    'keymesh-redis-type': type,
    'x-content-type-options': 'nosniff',
    'content-type': JSON_TYPE
  }
  if (expiresIn !== undefined) headers['keymesh-expires-in'] = String(expiresIn)
  let body: Buffer
  if (isPaged) body = Buffer.from(redisJson({ type, value, cursor }))
  else if (type !== 'string') body = Buffer.from(redisJson(value))
  else {
    const isText = typeof value === 'string'
    headers['content-type'] = isText ? 'text/plain; charset=utf-8' : 'application/octet-stream'
    body = Buffer.from(value)
  }
  return { status: 200, code: undefined, headers, body } satisfies ResponseParts
}
