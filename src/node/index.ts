/// <reference lib="esnext.disposable" preserve="true" />

import { emitWarning } from '../base/platform/warnings.ts'
import { TIMEOUT_MS_DEFAULT } from '../base/protocol/limits.ts'
import type { KeyMesh } from '../client/api/api.ts'
import type { Codec } from '../client/api/key-api.ts'
import { internalsOf } from '../client/calls/internals.ts'
import { closeGracefully } from '../client/close.ts'
import { jsonOrText } from '../client/codecs/codecs.ts'
import { checkNodeVersion } from '../client/connectors/node-version.ts'
import { openKeyMesh } from '../client/keymesh.ts'
import { createLocalContext } from '../core/runtime/local-client.ts'
import { STOPPING } from '../interfaces/backend/node-backend.ts'
import type { PerListener } from './listener-urls.ts'
import type { NodeOptions } from './options.ts'
import { startReopening } from './reopening.ts'
import { type RunningNode, startNode } from './start-node.ts'

export type { NodeOptions }

/** A node in the caller's process. */
export interface Node<V = unknown> extends AsyncDisposable, PerListener<URL> {
  /** A client like that of `connect`, but in-process. Closing it stops the node. */
  readonly kv: KeyMesh<V>
  /** The URL of the HTTP API; undefined if the API is off. */
  readonly http: URL | undefined
  /** The URL for Redis clients; undefined unless the option `redis` is set. */
  readonly redis: URL | undefined
  /** The endpoint for S3 clients; undefined unless the option `s3` is set. */
  readonly s3: URL | undefined
  /** The URL for probes and metrics; undefined unless the option `monitor` is set. */
  readonly monitor: URL | undefined
  /** A multiaddr that clients and other nodes can use as a seed. */
  readonly p2p: string
  /** Resolves when the node can serve requests; rejects if it stops or fails first. */
  readonly ready: Promise<void>
  /**
   * Ends the locks of `kv` as `close` does, transfers leadership, finishes requests in progress and
   * closes the node. Idempotent.
   */
  stop(): Promise<void>
}

/**
 * Starts a node in this process and resolves once it listens. Invalid options reject with an Error
 * named `InvalidOptions`. After a fatal error the node closes itself and calls `options.onFatal`.
 */
export async function createNode<V = unknown>(
  options: NodeOptions & { readonly codec?: Codec<V> | undefined }
): Promise<Node<V>> {
  checkNodeVersion(process.versions)
  // A port of 0 stands for another one after the node has reopened its store.
  const onReopened = ({ urls, p2p }: RunningNode): void => void Object.assign(handle, urls, { p2p })
  const node = await startReopening(options, startNode, onReopened)
  // Give `kv` its own locks and transaction queues, so that closing `kv` does not affect the HTTP
  // API.
  const context = createLocalContext(() => node.server)
  context.warn = emitWarning
  const close = (done: () => void): void => void node.stop().then(done)
  const defaults = { timeoutMs: TIMEOUT_MS_DEFAULT, consistency: 'strong' } as const
  const kv = openKeyMesh({ context, close }, defaults, options.codec ?? jsonOrText<V>())
  const { pending } = internalsOf(kv, 'createNode')
  const stopAll = async (): Promise<void> => {
    const backend = { close: (done: () => void) => done() }
    await closeGracefully({ context, backend, pending, locks: context.locks }, STOPPING)
    await node.stop()
  }
  const { urls, p2p, ready } = node
  const handle = { kv, ...urls, p2p, ready, stop: stopAll, [Symbol.asyncDispose]: stopAll }
  return handle
}
