import type { Socket } from 'node:net'
import type { WebSocket } from 'ws'
import { ABORT_MESSAGES, type InputBudget } from '../../../base/platform/input-budget.ts'

/** The header and the mask of a ping or a pong (RFC 6455, 5.2). */
const CONTROL_HEADER_BYTES = 6

/**
 * Counts the incomplete message of a WebSocket against the input budget, and pauses the socket
 * while it does not fit. Browsers send a message in fragments, so its size is unknown until its
 * end. Admission control then takes over.
 */
export function limitMessageInput(
  budget: InputBudget,
  webSocket: WebSocket,
  socket: Socket,
  close: (reason: string) => void
): void {
  /** Leaves out what arrived in one read with the end of the previous message. */
  let bufferedBytes = 0
  const claim = budget.open({
    kind: 'websocket',
    progress: () => bufferedBytes,
    abort: (reason) => close(ABORT_MESSAGES[reason])
  })
  const resume = (): void => webSocket.resume()
  const release = (): void => {
    bufferedBytes = 0
    budget.release(claim)
  }
  const onControlFrame = ({ length }: Buffer): void => {
    bufferedBytes = Math.max(0, bufferedBytes - CONTROL_HEADER_BYTES - length)
  }
  // The library parses each chunk between these two listeners.
  socket.prependListener('data', ({ length }: Buffer) => {
    bufferedBytes += length
  })
  socket.on('data', () => {
    if (!budget.resizeOrWait(claim, bufferedBytes, resume)) webSocket.pause()
  })
  webSocket.on('message', release).on('close', release)
  webSocket.on('ping', onControlFrame).on('pong', onControlFrame)
}
