import type { ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import type { RequestQueue } from './pipeline.ts'

// A client may half-close its connection and still wait for responses (RFC 9112, 9.6). The server
// can distinguish it from a client that has exited only by writing: an exited client causes a TCP
// reset. So the server probes with 1xx responses, which clients ignore (RFC 9110, 15.2).

/** The delay before a half-closed connection is probed. Most responses are sent sooner. */
const FIRST_PROBE_MS = 250
const PROBE_INTERVAL_MS_MAX = 30_000
/** How long to wait for a TCP reset after a probe. */
const RESET_WAIT_MS = 200

const PROBE = Symbol('probe')

type ProbedResponse = ServerResponse & { [PROBE]?: () => void }

/**
 * Calls `probe`, which must write to the socket, as soon as the client half-closes. Lock waits and
 * watches use this because they hold resources for as long as the client seems connected.
 */
export function probeOnHalfClose(response: ServerResponse, probe: () => void): void {
  ;(response as ProbedResponse)[PROBE] = probe
  if (isHalfClosed(response)) probe()
}

/** Sends 102 Processing, which causes a TCP reset if the client has exited. */
export function sendInterim(response: ServerResponse): void {
  if (response.headersSent || response.socket === null) return
  if (response.req.httpVersion !== '1.0') response.writeProcessing()
}

/**
 * Calls `callback`. If the client has half-closed the connection, first sends 102 Processing and
 * waits RESET_WAIT_MS. A client that has exited causes a TCP reset in that time.
 */
export function afterProbe(response: ServerResponse, callback: () => void): void {
  if (!isHalfClosed(response) || response.destroyed) {
    callback()
    return
  }
  sendInterim(response)
  setTimeout(callback, RESET_WAIT_MS)
}

function isHalfClosed({ req }: ServerResponse): boolean {
  return req.socket.readableEnded
}

export function watchHalfClosed(socket: Socket, queue: RequestQueue): void {
  socket.on('end', () => {
    for (const response of queue.active) (response as ProbedResponse)[PROBE]?.()
    let waitMs = FIRST_PROBE_MS
    let timer: NodeJS.Timeout
    const probeAll = (): void => {
      for (const response of queue.active) {
        const probe = (response as ProbedResponse)[PROBE]
        if (probe === undefined) sendInterim(response)
        else probe()
      }
      if (queue.isDirect) socket.write('HTTP/1.1 102 Processing\r\n\r\n')
      waitMs = Math.min(waitMs * 2, PROBE_INTERVAL_MS_MAX)
      timer = setTimeout(probeAll, waitMs)
    }
    timer = setTimeout(probeAll, waitMs)
    socket.on('close', () => clearTimeout(timer))
  })
}
