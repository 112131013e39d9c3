import type { ServerResponse } from 'node:http'
import { LruMap } from '../../../base/platform/lru-map.ts'
import { errorOf } from '../../../base/protocol/errors.ts'
import type { KeyMesh } from '../../../client/api/api.ts'
import { REQUEST_TIMEOUT_MS, Store, StoreState } from '../../../layers/files/store.ts'
import { DISCONNECTED, type RequestInput } from '../request-input.ts'

interface StoreRequest {
  readonly prefix: string
  readonly timeout?: number | undefined
  /** If the client disconnects before this response is sent, the store's calls are cancelled. */
  readonly response: ServerResponse
  /** Counts the chunks that the store buffers for an upload. */
  readonly input?: RequestInput | undefined
}

const PREFIXES_MAX = 10_000

/**
 * Opens a file store for each request. Remembers recent prefixes, to avoid verifying them again.
 */
export class Stores {
  readonly #states = new LruMap<string, StoreState>(PREFIXES_MAX)

  async open(kv: KeyMesh, request: StoreRequest): Promise<Store> {
    const { prefix, response, input, timeout = REQUEST_TIMEOUT_MS } = request
    if (response.destroyed) throw errorOf(DISCONNECTED)
    const closed = new AbortController()
    response.once('close', () => {
      if (!response.writableFinished) closed.abort(errorOf(DISCONNECTED))
    })
    const state = this.#states.get(prefix) ?? new StoreState(prefix)
    const store = new Store(kv, state, { timeout, signal: closed.signal })
    if (input !== undefined) store.reserveMemory = (bytes) => input.reserve(bytes)
    await store.verify()
    this.#states.set(prefix, state)
    return store
  }
}
