import { VALUE_BYTES_MAX } from '../../base/protocol/limits.ts'
import type { Backend } from '../backend/backend.ts'
import { API, type EndpointName } from './api/table.ts'
import { TRANSACTION_BODY_BYTES_MAX } from './api/transactions.ts'
import type { Endpoint, ValuesOf } from './api/types.ts'
import { readBody } from './body.ts'
import type { Handler, HttpReply } from './exchange.ts'
import { type IdempotencyKey, readIdempotencyKey } from './idempotency.ts'
import { JSON_BYTES_MAX, type JsonOf, jsonReader } from './json-body.ts'
import { requestReader } from './request.ts'
import { decodeUrlKey, type Encoding } from './url-keys.ts'

type Api = typeof API

type JsonBody<E> = E extends { readonly body: { readonly schema: infer Schema extends object } }
  ? JsonOf<Schema>
  : never

/** A request that has been read, and checked against its endpoint in the API table. */
export interface EndpointCall<Name extends EndpointName = EndpointName> {
  readonly endpoint: Name
  readonly reply: HttpReply
  /** It has the caller's permissions. */
  readonly backend: Backend
  readonly query: ValuesOf<Api[Name]['query']>
  readonly headers: ValuesOf<Api[Name]['headers']>
  /** The key in the path. Empty unless the first parameter of the path is `{key}`. */
  readonly key: Uint8Array
  readonly idempotencyKey: IdempotencyKey | undefined
  readonly body: Uint8Array
  /** Parses `body`. Throws BadRequest. */
  json(): JsonBody<Api[Name]>
  /** The timeout is what reading the body has left. */
  readonly options: { readonly timeoutMs: number; readonly trace: string }
}

/** For each endpoint, a function that answers its calls as a `Handler` does. */
export type Routes<Name extends EndpointName> = {
  readonly [N in Name]: (call: EndpointCall<N>) => ReturnType<Handler>
}

const EMPTY = new Uint8Array(0)

export function handlersOf<Name extends EndpointName>(routes: Routes<Name>): Record<Name, Handler> {
  const handlers = {} as Record<Name, Handler>
  for (const name in routes) handlers[name] = handlerOf(name, routes[name])
  return handlers
}

function handlerOf<Name extends EndpointName>(endpoint: Name, route: Routes<Name>[Name]): Handler {
  const spec: Endpoint = API[endpoint]
  const read = requestReader(spec)
  const hasKey = /^[^{]*\{key\}/.test(spec.path)
  const schema = spec.body?.type === 'json' ? spec.body.schema : undefined
  const jsonBytesMax = endpoint === 'txn' ? TRANSACTION_BODY_BYTES_MAX : JSON_BYTES_MAX
  const bytesMax = schema === undefined ? VALUE_BYTES_MAX : jsonBytesMax
  let readJson: ((body: Uint8Array) => unknown) | undefined
  return (request, reply) => {
    const { query, headers, timeoutMs } = read(request)
    const key = hasKey ? decodeUrlKey(request.parameter, query.encoding as Encoding) : EMPTY
    // Read before the body, so that the key's deadline counts from the arrival of the headers.
    const idempotencyKey = readIdempotencyKey(request, headers)
    const serve = (body: Uint8Array, remainingMs: number): ReturnType<Handler> => {
      const backend = request.backend()
      const options = { timeoutMs: remainingMs, trace: request.trace }
      const json = (): unknown => {
        readJson ??= jsonReader(schema ?? {})
        return readJson(body)
      }
      const call = {
        endpoint,
        reply,
        backend,
        query,
        headers,
        key,
        idempotencyKey,
        body,
        json,
        options
      }
      return route(call as EndpointCall<Name>)
    }
    return spec.body ? readBody(reply, { bytesMax, timeoutMs }, serve) : serve(EMPTY, timeoutMs)
  }
}
