import type { Stream } from '@libp2p/interface'
import { errorMessage } from '../../platform/errors.ts'
import { turnEnd } from '../../platform/system.ts'
import { putU32 } from '../../protocol/bytes.ts'
import type { Traffic } from '../traffic.ts'
import { DRAINED_BYTES, type FrameGate } from '../transport.ts'
import { FrameReader } from './frame-reader.ts'
import { type DirectSend, OUTGOING_DATA } from './libp2p-fast-path.ts'

export interface FrameStreamHandlers {
  readonly traffic: Traffic
  /** The handler may keep the frame. Never called synchronously from a FrameStream method. */
  onFrame(frame: Uint8Array): void
  /** Called when the queue has fallen below DRAINED_BYTES. */
  onDrained?(): void
  /** Called when the peer has closed its write side. Return false to abort the stream. */
  onRemoteEnd(): boolean
  /**
   * Called once. `complete` is true if the link moved to a new connection without losing a frame.
   */
  onEnd(reason: string, complete: boolean): void
}

/** A frame is queued as its length, its parts, and optionally its `onCopied`. */
type QueueItem = number | Uint8Array | (() => void)

/**
 * Sends and receives frames over one long-lived libp2p stream. Frames sent in the same event-loop
 * turn share a write. Measured CPU cost: 500 to 2,000 µs for a new stream, 50 µs for a write, and 2
 * µs for a frame within a write.
 *
 * Input from a peer must never crash the process, so malformed data only aborts the stream. An
 * exception from a handler is a bug in KeyMesh and does crash it; see `runOrCrash`.
 */
export class FrameStream {
  /** Tried before libp2p's `send`. */
  directSend: DirectSend | undefined
  readonly #stream: Stream
  readonly #reader: FrameReader
  readonly #handlers: FrameStreamHandlers
  readonly #queuedBytesMax: number
  readonly #traffic: Traffic
  #queue: QueueItem[] = []
  #queuedBytes = 0
  #scheduled = false
  #needsDrain = false
  #ended = false
  /** Whether to close the write side as soon as the queue is empty. */
  #retiring = false
  #hasRemoteEnded = false

  /** `bytesMax` bounds incoming frames until `frameBytesMax` is set. */
  constructor(
    stream: Stream,
    handlers: FrameStreamHandlers,
    bounds: { readonly bytesMax: number; readonly queuedBytesMax: number }
  ) {
    this.#stream = stream
    this.#handlers = handlers
    this.#reader = new FrameReader(bounds.bytesMax)
    this.#queuedBytesMax = bounds.queuedBytesMax
    this.#traffic = handlers.traffic
    stream.addEventListener('close', (event) => {
      const complete = event.error === undefined && this.#isRetired
      this.#end(event.error?.message ?? 'closed by the peer', complete)
    })
    stream.addEventListener('remoteCloseWrite', () => {
      runOrCrash(() => {
        this.#hasRemoteEnded = !this.#ended && handlers.onRemoteEnd()
      })
      if (!this.#hasRemoteEnded) this.abort('closed by the peer')
    })
    // The promise of `onDrain()` resolves only the first time, so the event is used instead.
    stream.addEventListener('drain', () => this.#schedule())
    stream.addEventListener('message', (event) => this.#receive(event.data))
  }

  set gate(gate: FrameGate | undefined) {
    this.#reader.gate = gate
  }

  set frameBytesMax(bytesMax: number) {
    this.#reader.bytesMax = bytesMax
  }

  /**
   * Queues one frame made of `parts`, which must not change afterwards. Returns false and drops the
   * frame if the stream has ended or the queue is full.
   */
  send(parts: readonly Uint8Array[], onCopied?: () => void): boolean {
    let length = 0
    for (const part of parts) length += part.length
    const waiting = this.queuedBytes
    if (this.#ended || waiting + length > this.#queuedBytesMax) {
      this.#traffic.framesDropped++
      return false
    }
    this.#traffic.framesOut++
    this.#traffic.bytesOut += 4 + length
    this.#queue.push(length)
    for (const part of parts) this.#queue.push(part)
    if (onCopied !== undefined) this.#queue.push(onCopied)
    this.#queuedBytes += 4 + length
    this.#needsDrain ||= waiting + 4 + length >= DRAINED_BYTES
    this.#schedule()
    return true
  }

  /** Bytes accepted by `send` but not yet written to the connection. */
  get queuedBytes(): number {
    return this.#queuedBytes + this.#stream.writeBufferLength
  }

  get fill(): number {
    return Math.min(1, this.queuedBytes / this.#queuedBytesMax)
  }

  /** Flushes as much as the stream accepts without waiting, then closes the write side. */
  async finish(signal: AbortSignal): Promise<void> {
    this.#flush()
    this.#ended = true
    this.#reader.reset()
    await this.#stream.close({ signal })
  }

  /** Sends all queued frames, then closes the write side. Receiving continues. */
  retire(): void {
    this.#retiring = true
    this.#flush()
  }

  /** Until `resume`, the peer can send only the rest of its flow-control window. */
  pause(): void {
    this.#abortOnError(() => this.#stream.pause())
  }

  resume(): void {
    this.#abortOnError(() => this.#stream.resume())
  }

  #abortOnError(run: () => void): void {
    try {
      run()
    } catch (error) {
      this.abort(errorMessage(error))
    }
  }

  /** Calls `onEnd` synchronously, unless the stream has already ended. */
  abort(reason: string): void {
    if (this.#ended) return
    this.#stream.abort(new Error(reason))
    this.#end(reason)
  }

  #receive(data: Uint8Array | Iterable<Uint8Array>): void {
    if (data instanceof Uint8Array) this.receive(data)
    else for (const chunk of data) this.receive(chunk)
  }

  /**
   * Takes the next bytes of the stream. It frees `owned`, the buffer that they are in, if given.
   */
  receive(chunk: Uint8Array, owned?: Uint8Array): void {
    if (this.#ended) return
    this.#traffic.bytesIn += chunk.length
    try {
      if (owned === undefined) this.#reader.feed(chunk, this.#onFrame)
      else this.#reader.feedOwned(chunk, owned, this.#onFrame)
    } catch (error) {
      this.abort(errorMessage(error))
    }
  }

  readonly #onFrame = (frame: Uint8Array): boolean => {
    this.#traffic.framesIn++
    runOrCrash(() => this.#handlers.onFrame(frame))
    return !this.#ended
  }

  #schedule(): void {
    if (this.#scheduled || (this.#queue.length === 0 && !this.#needsDrain)) return
    this.#scheduled = true
    // Flush last in the event-loop turn, so that all frames of the turn share one write.
    turnEnd.last(() => {
      this.#flush()
      if (!this.#needsDrain || this.#ended || this.queuedBytes >= DRAINED_BYTES) return
      this.#needsDrain = false
      runOrCrash(() => this.#handlers.onDrained?.())
    })
  }

  #flush(): void {
    this.#scheduled = false
    try {
      let from = 0
      while (from < this.#queue.length && !this.#ended && !this.#stream.writableNeedsDrain) {
        const [length, to] = join(this.#queue, from, OUTGOING_DATA)
        from = to
        this.#queuedBytes -= length
        if (!this.directSend?.(length)) this.#stream.send(OUTGOING_DATA.slice(0, length))
      }
      this.#queue = from === this.#queue.length ? [] : this.#queue.slice(from)
    } catch (error) {
      this.abort(errorMessage(error))
    }
    if (this.#retiring && this.#queue.length === 0) void this.#closeWrite()
  }

  async #closeWrite(): Promise<void> {
    try {
      await this.#stream.close()
    } catch (error) {
      this.abort(errorMessage(error))
    }
  }

  /** Whether both sides have finished sending because the link moved to a new connection. */
  get #isRetired(): boolean {
    return this.#hasRemoteEnded && this.#retiring && this.queuedBytes === 0
  }

  #end(reason: string, complete = false): void {
    if (this.#ended) return
    this.#ended = true
    this.#queue = []
    this.#queuedBytes = 0
    this.#reader.reset()
    runOrCrash(() => this.#handlers.onEnd(reason, complete))
  }
}

let hasCrashed = false

/**
 * Runs KeyMesh code in a libp2p event handler. libp2p swallows some exceptions, so they are
 * rethrown from a microtask to crash the process. After an exception, later calls do nothing.
 */
export function runOrCrash(run: () => void): void {
  if (hasCrashed) return
  try {
    run()
  } catch (error) {
    hasCrashed = true
    queueMicrotask(() => {
      throw error
    })
  }
}

/**
 * Copies queue items into `buffer`, starting at `from`. A part that does not fit is replaced by its
 * rest. Returns the number of bytes and the index of the next item.
 */
function join(queue: QueueItem[], from: number, buffer: Uint8Array): [number, number] {
  let length = 0
  let to = from
  for (; to < queue.length; to++) {
    const part = queue[to] as QueueItem
    const room = buffer.length - length
    if (typeof part === 'number') {
      if (room < 4) break
      putU32(buffer, length, part)
      length += 4
    } else if (typeof part === 'function') part()
    else if (part.length <= room) {
      buffer.set(part, length)
      length += part.length
    } else {
      buffer.set(part.subarray(0, room), length)
      queue[to] = part.subarray(room)
      return [buffer.length, to]
    }
  }
  return [length, to]
}
