import { type BoundSocket, Socket } from 'node:net'

/** The native part of a socket. It is not a documented property. */
interface HandleOwner {
  _handle?: (BoundSocket & { readonly useUserBuffer?: unknown }) | null
}

const sharedBuffer = Buffer.allocUnsafeSlow(64 * 1024)

/**
 * Passes the input of an accepted socket to `onData`, and returns the socket to use from then on.
 * A socket without TLS must not have read anything yet.
 *
 * Node.js allocates 64 KiB for each read, which costs more than a simple command. The option
 * `onread` avoids that, but a server cannot set it, so the handle is moved to a socket that has it.
 */
export function readInput(accepted: Socket, onData: (chunk: Buffer) => void): Socket {
  const owner = accepted as HandleOwner
  const handle = owner._handle
  if ('encrypted' in accepted || typeof handle?.useUserBuffer !== 'function') {
    return accepted.on('data', onData).resume()
  }
  const callback = (length: number): boolean => {
    const chunk = Buffer.allocUnsafe(length)
    sharedBuffer.copy(chunk, 0, 0, length)
    onData(chunk)
    return true
  }
  owner._handle = null
  const options = { handle, allowHalfOpen: true, onread: { buffer: sharedBuffer, callback } }
  const socket = new Socket(options)
  // The server still counts `accepted` as the connection, so the two sockets close together.
  accepted.on('close', () => socket.destroy())
  return socket.on('close', () => accepted.destroy()).on('error', () => socket.destroy())
}
