import type { Socket } from 'node:net'

/** The native part of a socket. It is not a documented property. */
interface Handle {
  /** The TCP handle below a TLS handle. */
  readonly _parent?: Handle
  readonly bytesWritten?: number
  readonly writeQueueSize?: number
}

/**
 * Implements `OutputConnection.progress`. The public properties of a socket change only when a
 * whole write has been sent, which can take a slow reader minutes.
 */
export function progressOf(socket: Socket): number | undefined {
  if (socket.writableLength === 0) return undefined
  const { _handle: handle } = socket as { readonly _handle?: Handle | null }
  const { bytesWritten, writeQueueSize } = handle?._parent ?? handle ?? {}
  return bytesWritten === undefined || writeQueueSize === undefined
    ? socket.bytesWritten - socket.writableLength
    : bytesWritten - writeQueueSize
}
