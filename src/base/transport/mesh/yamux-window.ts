import type { Stream } from '@libp2p/interface'
import { DATA_BYTES_MAX, ESTABLISHED, type YamuxStream } from './libp2p-internals.ts'

/** A window doubles if a quarter of it arrives within this many round trips, as in yamux. */
const CLIENT_ROUND_TRIPS = 4
/**
 * Whatever is in flight delays the frames behind it, such as a node's heartbeats. With this, the
 * window ends at two to four times the data that fills the link.
 */
const NODE_ROUND_TRIPS = 0.5
/** The clock cannot measure the round trips of a local network. */
const GROWTH_MS_MIN = 4
const WINDOW_UPDATE = 1

/**
 * Lets the receive window of a stream grow only as far as the link needs. yamux measures round
 * trips behind the queued data, so on a slow link it would raise the window until seconds of data
 * are in flight. And it sends an update only when half of the window is used, which is once per
 * round trip whatever the speed of the link.
 */
export function fitWindowToLink(stream: YamuxStream, isFromNode: boolean): void {
  const roundTrips = isFromNode ? NODE_ROUND_TRIPS : CLIENT_ROUND_TRIPS
  const sendDefaultUpdate = stream.sendWindowUpdate.bind(stream)
  let shortestMs = Number.POSITIVE_INFINITY
  let updatedAt = performance.now()
  stream.sendWindowUpdate = () => {
    if (stream.state !== ESTABLISHED || stream.paused) return sendDefaultUpdate()
    if (stream.recvWindowCapacity > 0.75 * stream.recvWindow) return
    const now = performance.now()
    const latestMs = stream.getRTT()
    if (latestMs >= 0) {
      shortestMs = Math.min(shortestMs, latestMs)
      if (now - updatedAt <= Math.max(GROWTH_MS_MIN, roundTrips * shortestMs))
        stream.recvWindow = Math.min(2 * stream.recvWindow, stream.maxStreamWindowSize)
    }
    const length = stream.recvWindow - stream.recvWindowCapacity
    stream.recvWindowCapacity = stream.recvWindow
    updatedAt = now
    stream.sendFrame({ type: WINDOW_UPDATE, flag: 0, streamID: stream.streamId, length })
  }
}

/**
 * Limits the yamux frames of a stream to one Noise record. yamux would let a frame fill the
 * whole window. The receiver reopens its window only after a complete frame, so the sender would
 * pause for a round trip after each.
 */
export function limitFrameSize(stream: Stream): void {
  Object.defineProperty(stream, 'maxMessageSize', { get: () => DATA_BYTES_MAX, set: () => {} })
}
