import { type Channel, DRAINED_BYTES } from '../../base/transport/transport.ts'

/** One direction of a long or thin link. */
export interface LinkShape {
  /** Added to the latency. */
  readonly delayMs: number
  readonly bytesPerMs: number
  /**
   * How much of each channel the kernel and the routers buffer. The sender does not see that data
   * as queued, and nothing overtakes it.
   */
  readonly bufferBytes: number
}

const SEGMENT_BYTES = 16 * 1024

interface BottleneckDeps {
  /** Undefined once the link is no longer limited. */
  shape(): LinkShape | undefined
  after(ms: number, run: () => void): void
  /** A part of a frame has passed, but not its last. */
  onSegment(bytes: number): void
  onFrame(frame: Uint8Array, channel: Channel): void
  onDrained(): void
}

interface Segment {
  readonly channel: Channel
  readonly bytes: number
  /** Set in the last segment of a frame. */
  readonly frame: Uint8Array | undefined
}

interface SendQueue {
  readonly unsent: Segment[]
  unsentBytes: number
  bufferedBytes: number
}

/** Limits the bandwidth of one direction of a connection, whose two channels share a buffer. */
export class Bottleneck {
  readonly #deps: BottleneckDeps
  readonly #queues = { main: emptyQueue(), bulk: emptyQueue() }
  /** The first segment is being transmitted. */
  readonly #buffer: Segment[] = []

  constructor(deps: BottleneckDeps) {
    this.#deps = deps
  }

  get isBusy(): boolean {
    return this.#buffer.length > 0
  }

  unsentBytes(channel: Channel): number {
    return this.#queues[channel].unsentBytes
  }

  send(frame: Uint8Array, channel: Channel): void {
    const queue = this.#queues[channel]
    for (let left = frame.length; left > 0; left -= SEGMENT_BYTES) {
      const bytes = Math.min(left, SEGMENT_BYTES)
      queue.unsent.push({ channel, bytes, frame: bytes === left ? frame : undefined })
    }
    queue.unsentBytes += frame.length
    const wasBusy = this.isBusy
    this.#fillBuffer(queue)
    if (!wasBusy) this.#transmit()
  }

  #fillBuffer(queue: SendQueue): void {
    const bufferBytes = this.#deps.shape()?.bufferBytes ?? Number.POSITIVE_INFINITY
    const wasBackedUp = queue.unsentBytes >= DRAINED_BYTES
    while (queue.bufferedBytes < bufferBytes) {
      const segment = queue.unsent.shift()
      if (segment === undefined) break
      queue.unsentBytes -= segment.bytes
      queue.bufferedBytes += segment.bytes
      this.#buffer.push(segment)
    }
    if (wasBackedUp && queue.unsentBytes < DRAINED_BYTES) this.#deps.onDrained()
  }

  #transmit(): void {
    const [segment] = this.#buffer
    if (segment === undefined) return
    const { channel, bytes, frame } = segment
    const bytesPerMs = this.#deps.shape()?.bytesPerMs ?? Number.POSITIVE_INFINITY
    this.#deps.after(bytes / bytesPerMs, () => {
      this.#buffer.shift()
      this.#queues[channel].bufferedBytes -= bytes
      if (frame === undefined) this.#deps.onSegment(bytes)
      else this.#deps.onFrame(frame, channel)
      this.#fillBuffer(this.#queues[channel])
      this.#transmit()
    })
  }
}

const emptyQueue = (): SendQueue => ({ unsent: [], unsentBytes: 0, bufferedBytes: 0 })
