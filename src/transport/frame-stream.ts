import type { Stream } from '@libp2p/interface'
import { turnEnd } from '../platform/system.ts'
import { Malformed } from '../protocol/bytes.ts'
import type { Traffic } from './traffic.ts'

/** Frames of one turn are joined up to this size before they go to the stream. */
const WRITE_BYTES = 256 * 1024

export interface FrameStreamHandlers {
  /** Counted on. */
  readonly traffic: Traffic
  /** May be kept. Called only from the network's events, never from inside a call of ours. */
  onFrame(frame: Uint8Array): void
  /** The peer sends no more. False: then the stream ends. */
  onRemoteEnd(): boolean
  /** Once: nothing comes or goes any more. `complete`: after the last frame of both sides. */
  onEnd(reason: string, complete: boolean): void
}

/**
 * Frames over one libp2p stream, both ways. Frames sent in one turn of the event loop leave in one
 * write: a write costs 50 us of CPU, a frame in it 2 (measured).
 *
 * libp2p lets an exception in a listener end the process, so nothing a peer sends may throw here: a
 * malformed stream is ended. An exception of the owner, which only our own mistake can cause, is
 * raised outside of libp2p (see `raise`).
 */
export class FrameStream {
  readonly #stream: Stream
  readonly #reader: FrameReader
  readonly #handlers: FrameStreamHandlers
  readonly #queuedBytesMax: number
  readonly #traffic: Traffic
  /** The length of each frame, then its parts. */
  #queue: (number | Uint8Array)[] = []
  #queuedBytes = 0
  #scheduled = false
  #ended = false
  /** We send what is queued, and no more. */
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
    // The event, not `onDrain()`, whose promise resolves only for the first time (measured).
    stream.addEventListener('drain', () => this.#schedule())
    stream.addEventListener('message', (event) => this.#receive(event.data))
  }

  set frameBytesMax(bytesMax: number) {
    this.#reader.bytesMax = bytesMax
  }

  /**
   * Queues one frame made of `parts`, which must not change afterwards. False: it is not sent,
   * because the stream has ended or more than the bound is waiting already.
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
    this.#schedule()
    return true
  }

  /** Sent and not yet taken by the network. */
  get queuedBytes(): number {
    return this.#queuedBytes + this.#stream.writeBufferLength
  }

  /** The same as a share of the bound. */
  get fill(): number {
    return Math.min(1, this.queuedBytes / this.#queuedBytesMax)
  }

  /** Hands what is queued to the stream, as far as it takes it, then closes our side of it. */
  async finish(signal: AbortSignal): Promise<void> {
    this.#flush()
    this.#ended = true
    await this.#stream.close({ signal })
  }

  /** Sends all that is queued, then ends our side. Frames of the peer go on coming. */
  retire(): void {
    this.#retiring = true
    this.#flush()
  }

  /** The peer can send no more than its window until `resume`. */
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
      this.abort(error instanceof Error ? error.message : String(error))
    }
  }

  /** Ends the stream at once; `ended` is called from inside, unless it was before. */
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
      this.abort(error instanceof Error ? error.message : String(error))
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
    if (this.#scheduled || this.#queue.length === 0) return
    this.#scheduled = true
    // Answers to all sockets that had something for us, and what the turn makes of it, share a
    // write.
    turnEnd.last(() => this.#flush())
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
      this.abort(error instanceof Error ? error.message : String(error))
    }
    if (this.#retiring && this.#queue.length === 0) void this.#closeWrite()
  }

  async #closeWrite(): Promise<void> {
    try {
      await this.#stream.close()
    } catch (error) {
      this.abort(error instanceof Error ? error.message : String(error))
    }
  }

  /** Both sides have sent all they had, for a renewal. */
  get #isRetired(): boolean {
    return this.#hasRemoteEnded && this.#retiring && this.queuedBytes === 0
  }

  #end(reason: string, complete = false): void {
    if (this.#ended) return
    this.#ended = true
    this.#queue = []
    this.#queuedBytes = 0
    runOrCrash(() => this.#handlers.onEnd(reason, complete))
  }
}

let hasCrashed = false

/**
 * Runs what belongs to us inside an event of libp2p. libp2p catches some exceptions and lets others
 * end the process; ours always shall, and nothing of ours runs in the moments until then.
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

/** Some of `queue` as one buffer, and the index of the first part that is not in it. */
function join(queue: readonly (number | Uint8Array)[], from: number): [Uint8Array, number] {
  let to = from
  let length = 0
  while (to < queue.length && (length === 0 || length < WRITE_BYTES)) {
    length += sizeOf(queue[to] as number | Uint8Array)
    to++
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

function putU32(bytes: Uint8Array, offset: number, value: number): void {
  bytes[offset] = value >>> 24
  bytes[offset + 1] = value >>> 16
  bytes[offset + 2] = value >>> 8
  bytes[offset + 3] = value
}

/**
 * A frame that is a view pins the chunk it arrived in. One shorter than this share of its chunk is
 * copied, so that whoever keeps a frame keeps at most four times its size alive.
 */
const PINNED_RATIO_MAX = 4

/**
 * Cuts a byte stream into frames: `u32 length, big endian | bytes`, whatever chunks it arrives in.
 * Hostile input costs at most one frame of memory: lengths are checked before anything is gathered.
 */
export class FrameReader {
  /** A longer frame is Malformed. May change between frames. */
  bytesMax: number
  /** Bytes of an unfinished prefix or frame, in order. */
  #parts: Uint8Array[] = []
  #bufferedBytes = 0
  /** Prefix and frame; 0 while the prefix is unfinished. */
  #neededBytes = 0

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax
  }

  /**
   * Calls `frame` for every frame that ends in `chunk`, until it returns false: then the rest of
   * the stream is of no interest. Frames may be kept; the caller of `feed` must not write to
   * `chunk` afterwards. Throws Malformed.
   */
  feed(chunk: Uint8Array, frame: (frame: Uint8Array) => boolean): void {
    let rest = chunk
    if (this.#bufferedBytes > 0) {
      this.#parts.push(rest)
      this.#bufferedBytes += rest.length
      if (this.#neededBytes === 0 && this.#bufferedBytes >= 4) {
        this.#neededBytes = 4 + this.#length(this.#concat(), 0)
      }
      if (this.#neededBytes === 0 || this.#bufferedBytes < this.#neededBytes) return
      rest = this.#concat()
      this.#parts = []
      this.#bufferedBytes = 0
      this.#neededBytes = 0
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
    }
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
    if (length > this.bytesMax) throw new Malformed(`a frame of ${length} bytes`)
    return length
  }
}

/** A plain Uint8Array either way: `slice` of a Buffer, which chunks may be, would be a view. */
function sliceFrame({ buffer, byteOffset }: Uint8Array, start: number, end: number): Uint8Array {
  const view = new Uint8Array(buffer, byteOffset + start, end - start)
  return view.length * PINNED_RATIO_MAX < buffer.byteLength ? view.slice() : view
}
