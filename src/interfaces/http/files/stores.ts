import type { ServerResponse } from 'node:http'
import { LruMap } from '../../../base/platform/lru-map.ts'
import { errorOf, failure } from '../../../base/protocol/errors.ts'
import type { KeyMesh } from '../../../client/api.ts'
import { REQUEST_TIMEOUT_MS, Store, StoreState } from '../../../layers/files/store.ts'

interface StoreRequest {
  readonly prefix: string
  readonly timeout?: number | undefined
  /** If the client disconnects before this response is sent, the store's calls are cancelled. */
  readonly response: ServerResponse
}

const PREFIXES_MAX = 10_000

export const DISCONNECTED = failure('unavailable', 'the client has disconnected')

/**
 * Opens a file store for each request. Remembers recent prefixes, to avoid verifying them again.
 */
export class Stores {
  readonly #states = new LruMap<string, StoreState>(PREFIXES_MAX)

  async open(kv: KeyMesh, request: StoreRequest): Promise<Store> {
    const { prefix, response, timeout = REQUEST_TIMEOUT_MS } = request
    if (response.destroyed) throw errorOf(DISCONNECTED)
    const closed = new AbortController()
    response.once('close', () => {
      if (!response.writableFinished) closed.abort(errorOf(DISCONNECTED))
    })
    const state = this.#states.get(prefix) ?? new StoreState(prefix)
    const store = new Store(kv, state, { timeout, signal: closed.signal })
    await store.verify()
    this.#states.set(prefix, state)
    return store
  }
}
