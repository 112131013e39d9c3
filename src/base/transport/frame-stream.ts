import type { Stream } from '@libp2p/interface'
import type { Cancel } from '../platform/clock.ts'
import { errorMessage } from '../platform/errors.ts'
import { GUARANTEED_BYTES } from '../platform/output-budget.ts'
import { turnEnd } from '../platform/system.ts'
import { Malformed, putU32 } from '../protocol/bytes.ts'
import type { Traffic } from './traffic.ts'
import { DRAINED_BYTES, type FrameGate } from './transport.ts'

/** Frames queued in one event-loop turn are joined into writes of about this size. */
const WRITE_BYTES = 256 * 1024

/**
 * A larger part is written by itself instead. V8 starts a full garbage collection, of about
 * 100 ms, for every 64 MiB of buffers, which makes a copy cost more than another write.
 */
const COPIED_BYTES_MAX = 48 * 1024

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

/**
 * A frame is copied if the received chunk that contains it is more than this many times larger.
 * Otherwise a small frame would keep a large chunk in memory.
 */
const PINNED_RATIO_MAX = 4

/**
 * Sends and receives frames over one long-lived libp2p stream. Frames sent in the same event-loop
 * turn share a write. Measured CPU cost: 500 to 2,000 µs for a new stream, 50 µs for a write, and 2
 * µs for a frame within a write.
 *
 * Input from a peer must never crash the process, so malformed data only aborts the stream. An
 * exception from a handler is a bug in KeyMesh and does crash it; see `runOrCrash`.
 */
export class FrameStream {
  readonly #stream: Stream
  readonly #reader: FrameReader
  readonly #handlers: FrameStreamHandlers
  readonly #queuedBytesMax: number
  readonly #traffic: Traffic
  /** Holds the length of each frame, followed by its parts. */
  #queue: (number | Uint8Array)[] = []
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
  send(parts: readonly Uint8Array[]): boolean {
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
    try {
      if (data instanceof Uint8Array) this.#feed(data)
      else for (const chunk of data) this.#feed(chunk)
    } catch (error) {
      this.abort(errorMessage(error))
    }
  }

  #feed(chunk: Uint8Array): void {
    if (this.#ended) return
    this.#traffic.bytesIn += chunk.length
    this.#reader.feed(chunk, (frame) => {
      this.#traffic.framesIn++
      runOrCrash(() => this.#handlers.onFrame(frame))
      return !this.#ended
    })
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
        const [buffer, to] = join(this.#queue, from)
        from = to
        this.#queuedBytes -= buffer.length
        this.#stream.send(buffer)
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

/** Joins queue items, starting at `from`. Returns the buffer and the index of the next item. */
function join(queue: readonly (number | Uint8Array)[], from: number): [Uint8Array, number] {
  let to = from
  let length = 0
  for (; to < queue.length && length < WRITE_BYTES; to++) {
    const part = queue[to] as number | Uint8Array
    if (typeof part !== 'number' && part.length > COPIED_BYTES_MAX) {
      if (length === 0) return [part, to + 1]
      break
    }
    length += sizeOf(part)
  }
  const buffer = new Uint8Array(length)
  let offset = 0
  for (let i = from; i < to; i++) {
    const part = queue[i] as number | Uint8Array
    if (typeof part === 'number') putU32(buffer, offset, part)
    else buffer.set(part, offset)
    offset += sizeOf(part)
  }
  return [buffer, to]
}

const sizeOf = (part: number | Uint8Array): number => (typeof part === 'number' ? 4 : part.length)

/**
 * Splits a byte stream into frames, each prefixed with a big-endian u32 length. The length is
 * checked before the frame is buffered, so hostile input costs at most one frame of memory.
 */
export class FrameReader {
  /** Longer frames throw Malformed. The limit may change between frames. */
  bytesMax: number
  gate: FrameGate | undefined
  /** Bytes of an unfinished prefix or frame, in order. */
  #parts: Uint8Array[] = []
  #bufferedBytes = 0
  /** The size of the current frame including its prefix, or 0 while the prefix is incomplete. */
  #neededBytes = 0
  /** Set once the gate has admitted the current frame. */
  #release: Cancel | undefined
  /** Set once the gate has refused it. Further bytes are then only counted. */
  #skippedStart: Uint8Array | undefined

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax
  }

  /**
   * Calls `frame` for each frame that ends in `chunk`, and stops if it returns false. Frames may be
   * views of `chunk`, which therefore must not be modified afterwards. Throws Malformed.
   */
  feed(chunk: Uint8Array, frame: (frame: Uint8Array) => boolean): void {
    let rest = chunk
    if (this.#bufferedBytes > 0) {
      if (this.#neededBytes === 0) {
        rest = this.#bufferUpTo(4, rest)
        if (this.#bufferedBytes < 4) return
        this.#neededBytes = 4 + this.#length(this.#concat(), 0)
      }
      rest = this.#bufferUpTo(this.#neededBytes, rest)
      if (this.#bufferedBytes < this.#neededBytes) return this.#askGate()
      if (!this.#complete(frame)) return
    }
    let offset = 0
    while (rest.length - offset >= 4) {
      const end = offset + 4 + this.#length(rest, offset)
      if (end > rest.length) {
        this.#neededBytes = end - offset
        break
      }
      if (!frame(sliceFrame(rest, offset + 4, end))) return
      offset = end
    }
    if (offset < rest.length) {
      this.#parts = [rest.subarray(offset)]
      this.#bufferedBytes = rest.length - offset
      this.#askGate()
    }
  }

  /** Drops the current frame. */
  reset(): void {
    this.#parts = []
    this.#bufferedBytes = 0
    this.#neededBytes = 0
    this.#skippedStart = undefined
    this.#release?.()
    this.#release = undefined
  }

  #complete(frame: (frame: Uint8Array) => boolean): boolean {
    const isSkipped = this.#skippedStart !== undefined
    const bytes = this.#skippedStart ?? this.#concat()
    this.reset()
    if (!isSkipped) return frame(sliceFrame(bytes, 4, bytes.length))
    this.gate?.onSkipped(bytes)
    return true
  }

  /** A length alone reserves nothing, because its frame may never follow. */
  #askGate(): void {
    const startBytes = 4 + GUARANTEED_BYTES
    if (this.gate === undefined || this.#bufferedBytes < startBytes) return
    if (this.#release !== undefined || this.#skippedStart !== undefined) return
    this.#release = this.gate.admit(this.#neededBytes, () => this.#bufferedBytes)
    if (this.#release !== undefined) return
    this.#skippedStart = new Uint8Array(this.#concat().subarray(4, startBytes))
    this.#parts = []
  }

  /** Buffers the start of `chunk` until `total` bytes are buffered, and returns the rest. */
  #bufferUpTo(total: number, chunk: Uint8Array): Uint8Array {
    const taken = chunk.subarray(0, total - this.#bufferedBytes)
    if (taken.length > 0 && this.#skippedStart === undefined) this.#parts.push(taken)
    this.#bufferedBytes += taken.length
    return chunk.subarray(taken.length)
  }

  #concat(): Uint8Array {
    if (this.#parts.length === 1) return this.#parts[0] as Uint8Array
    const joined = new Uint8Array(this.#bufferedBytes)
    let offset = 0
    for (const part of this.#parts) {
      joined.set(part, offset)
      offset += part.length
    }
    this.#parts = [joined]
    return joined
  }

  #length(bytes: Uint8Array, offset: number): number {
    const at = bytes.byteOffset + offset
    const length = new DataView(bytes.buffer, at, 4).getUint32(0)
    if (length > this.bytesMax)
      throw new Malformed(`the frame has ${length} bytes; the maximum is ${this.bytesMax}`)
    return length
  }
}

function sliceFrame({ buffer, byteOffset }: Uint8Array, start: number, end: number): Uint8Array {
  const view = new Uint8Array(buffer, byteOffset + start, end - start)
  return view.length * PINNED_RATIO_MAX < buffer.byteLength ? view.slice() : view
}
