import type { Check, Op } from '../../client/api/api.ts'
import type { Client } from './api.ts'
import { clientKeys, encode } from './layout.ts'
import type { Store } from './store.ts'

/**
 * Writes to sessions on behalf of their connections. A connection to a persistent session stores a
 * token before CONNACK, and all its writes check that token. So a broker that was paused or cut off
 * can neither accept nor send a packet for a client that has moved on.
 */
export class SessionWriter {
  readonly #store: Store
  readonly #fences = new WeakMap<Client, Check<Uint8Array>>()

  constructor(store: Store) {
    this.#store = store
  }

  async takeOver(client: Client): Promise<void> {
    const key = clientKeys(client.id).owner
    const value = encode(this.#store.uniqueId())
    await this.write(client, [{ put: key, value }])
    this.#fences.set(client, { key, value })
  }

  /** Resolves with false if `check` failed, and rejects if the connection has been replaced. */
  async write(
    client: Client,
    ops: readonly Op<Uint8Array>[],
    check?: Check<Uint8Array>,
    addsData = false
  ): Promise<boolean> {
    const checks = [this.#fences.get(client), check].filter((one) => one !== undefined)
    const failed = await this.#store.write(`session ${client.id}`, ops, { checks, addsData })
    if (failed === undefined) return true
    if (failed === check) return false
    throw new Error('another connection has taken over the session')
  }
}
