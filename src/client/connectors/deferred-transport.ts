import { errorMessage } from '../../base/platform/errors.ts'
import type { TransportHandlers } from '../../base/transport/transport.ts'
import type { RouterTransport } from '../routing/calls/types.ts'

/**
 * Opens a transport at the first dial. If that fails, so does the dial, and the next one retries.
 */
export function deferTransport(open: () => Promise<RouterTransport>): RouterTransport {
  let handlers: TransportHandlers | undefined
  let inner: RouterTransport | undefined
  let opening: Promise<void> | undefined
  const addresses: string[] = []
  const onOpen = (transport: RouterTransport): void => {
    inner = transport
    if (handlers === undefined) return
    transport.start(handlers)
    for (const address of addresses.splice(0)) transport.dial(address)
  }
  const onFailure = (error: unknown): void => {
    opening = undefined
    for (const address of addresses.splice(0))
      handlers?.dialFailed(address, 'unreachable', errorMessage(error))
  }
  return {
    start(given) {
      handlers = given
    },
    dial(address) {
      if (inner !== undefined) return inner.dial(address)
      addresses.push(address)
      opening ??= open().then(onOpen, onFailure)
    },
    send: (peer, parts) => inner?.send(peer, parts) ?? false,
    close: (peer, reason) => inner?.close(peer, reason),
    stop(done) {
      handlers = undefined
      void Promise.resolve(opening).then(() => (inner ? inner.stop(done) : done()))
    }
  }
}
