import type { FastifyReply, FastifyRequest } from 'fastify'
import { realClock, realTimers, systemRandom } from '../../platform/system.ts'
import { failure } from '../../protocol/errors.ts'
import { toByteString } from '../../redis/engine/byte-string.ts'
import { DATABASES } from '../../redis/engine/rows.ts'
import type { RemoteRedis } from '../../redis/remote-call.ts'
import type { ValueOutcome, ValuePage } from '../../redis/value-reader.ts'
import { API } from '../api/table.ts'
import type { Backend } from '../backend.ts'
import { BadRequest } from '../bad-request.ts'
import { redisJson } from '../json-bytes.ts'
import { pathParameterOf, requestReader } from '../request.ts'
import { sendError } from '../response.ts'
import { traceOf } from '../tracing.ts'
import { decodeUrlKey } from '../url-keys.ts'

const readRequest = requestReader(API.redisValue)
const remotes = new WeakMap<Backend, RemoteRedis>()

const JSON_TYPE = 'application/json; charset=utf-8'

export async function getRedisValue(
  backend: Backend,
  request: FastifyRequest,
  reply: FastifyReply
): Promise<void> {
  const { query, timeoutMs } = readRequest(request)
  const [, databaseText, keyText] = /^(\d{1,2})\/(.*)$/s.exec(pathParameterOf(request)) ?? []
  const database = Number(databaseText)
  if (keyText === undefined || database >= DATABASES) {
    throw new BadRequest(`the path must be /v1/redis/N/KEY, with N from 0 to ${DATABASES - 1}`)
  }
  const key = toByteString(decodeUrlKey(keyText, query.encoding))
  const { cursor } = query
  const part = cursor === undefined ? { pagingCall: '?cursor=0' } : { cursor }
  // Import on first use, so that a node that serves no Redis keys never loads the Redis modules.
  const { readValue } = await import('../../redis/value-reader.ts')
  const remote = remotes.get(backend) ?? (await openRemote(backend))
  const outcome = await new Promise<ValueOutcome>((resolve) =>
    readValue(remote, { database, key, ...part }, { timeoutMs, trace: traceOf(request) }, resolve)
  )
  if (!outcome.ok) sendError(reply, outcome.failure)
  else if (outcome.value !== undefined) sendPage(reply, outcome.value, cursor !== undefined)
  else sendError(reply, failure('not_found', `the key does not exist in database ${database}`))
  await reply
}

async function openRemote(backend: Backend): Promise<RemoteRedis> {
  const { RemoteRedis } = await import('../../redis/remote-call.ts')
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

function sendPage(reply: FastifyReply, { entry, cursor }: ValuePage, isPaged: boolean): void {
  const { type, value, expiresIn } = entry
  reply.headers({ 'keymesh-redis-type': type, 'x-content-type-options': 'nosniff' })
  if (expiresIn !== undefined) reply.header('keymesh-expires-in', expiresIn)
  if (isPaged) reply.type(JSON_TYPE).send(redisJson({ type, value, cursor }))
  else if (type !== 'string') reply.type(JSON_TYPE).send(redisJson(value))
  else if (typeof value === 'string') reply.type('text/plain; charset=utf-8').send(value)
  else reply.type('application/octet-stream').send(Buffer.from(value))
}
