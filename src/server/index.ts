/// <reference lib="esnext.disposable" preserve="true" />
import type { Codec, KeyMesh } from '../client/api.ts'
import { jsonOrText } from '../client/codecs.ts'
import { openKeyMesh } from '../client/keymesh.ts'
import { Turns } from '../operations/key-queues.ts'
import { TIMEOUT_MS_DEFAULT } from '../protocol/limits.ts'
import type { NodeOptions } from './options.ts'
import { STOPPING, startNode } from './start-node.ts'

export type { NodeOptions }

/** A node in the caller's process. */
export interface Node<V = unknown> extends AsyncDisposable {
  /** The client of `connect`, without a connection in between. Closing it stops the node. */
  readonly kv: KeyMesh<V>
  /** Where its HTTP API listens; undefined: nowhere. */
  readonly http: URL | undefined
  /** A multiaddr to reach it by. */
  readonly p2p: string
  /** Resolves when it serves; rejects if it ends before. */
  readonly ready: Promise<void>
  /** Hands over what it leads, finishes what is inside, closes. Idempotent. */
  stop(): Promise<void>
}

/**
 * Starts a node inside this process and resolves when it listens. Rejects with an Error of the name
 * InvalidOptions, whose message says what to mend, when the options cannot work. A node that cannot
 * go on closes itself and tells `options.onFatal`.
 */
export async function createNode<V = unknown>(
  options: NodeOptions & { readonly codec?: Codec<V> }
): Promise<Node<V>> {
  const { server, http, p2p, ready, stop } = await startNode(options)
  const { clock, timers, random } = server.localClient
  // Its own: to close it concerns no caller over HTTP.
  const turns = new Turns()
  const stopNode = (): Promise<void> => {
    turns.locksOf(context).end(STOPPING, () => {})
    return stop()
  }
  const context = {
    call: server.call,
    clock,
    timers,
    random,
    turns,
    get view() {
      return server.view()
    },
    close: (done: () => void) => void stopNode().then(done)
  }
  const defaults = { timeoutMs: TIMEOUT_MS_DEFAULT, consistency: 'strong' } as const
  const kv = openKeyMesh(context, defaults, options.codec ?? jsonOrText<V>())
  return { kv, http, p2p, ready, stop: stopNode, [Symbol.asyncDispose]: stopNode }
}
