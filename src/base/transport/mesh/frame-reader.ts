import type { Cancel } from '../../platform/clock.ts'
import { allocateUninitialized, free, OWN_BUFFER_BYTES_MIN } from '../../platform/large-buffers.ts'
import { GUARANTEED_BYTES } from '../../platform/output-budget.ts'
import { Malformed, u32At } from '../../protocol/bytes.ts'
import type { FrameGate } from '../transport.ts'

/** Returns false to stop reading. */
type OnFrame = (frame: Uint8Array) => boolean

/**
 * A frame is copied if the received chunk that contains it is more than this many times larger.
 * Otherwise a small frame would keep a large chunk in memory.
 */
const PINNED_RATIO_MAX = 4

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
  /** The buffers to free once `#parts` no longer needs them. */
  #owned: Uint8Array[] = []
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
  feed(chunk: Uint8Array, frame: OnFrame): void {
    this.#feed(chunk, frame, viewOrCopy)
  }

  /** Like `feed`, but takes over `buffer`, of which `chunk` is a view, and frees it after use. */
  feedOwned(chunk: Uint8Array, buffer: Uint8Array, frame: OnFrame): void {
    this.#feed(chunk, frame, copy)
    if (this.#parts.length > 0) this.#owned.push(buffer)
    else free(buffer)
  }

  #feed(chunk: Uint8Array, frame: OnFrame, extract: typeof copy): void {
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
      if (!frame(extract(rest, offset + 4, end))) return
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
    this.#dropParts()
    this.#bufferedBytes = 0
    this.#neededBytes = 0
    this.#skippedStart = undefined
    this.#release?.()
    this.#release = undefined
  }

  #dropParts(): void {
    this.#parts = []
    if (this.#owned.length > 0) for (const buffer of this.#owned.splice(0)) free(buffer)
  }

  /** The frame has come in several chunks, so `#concat` returns a copy. */
  #complete(frame: OnFrame): boolean {
    const isSkipped = this.#skippedStart !== undefined
    const bytes = this.#skippedStart ?? this.#concat()
    this.reset()
    if (!isSkipped) return frame(bytes.subarray(4))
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
    this.#dropParts()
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
    const joined = allocateUninitialized(this.#bufferedBytes)
    let offset = 0
    for (const part of this.#parts) {
      joined.set(part, offset)
      offset += part.length
    }
    this.#parts = [joined]
    return joined
  }

  #length(bytes: Uint8Array, offset: number): number {
    const length = u32At(bytes, offset) >>> 0
    if (length > this.bytesMax)
      throw new Malformed(`the frame has ${length} bytes; the maximum is ${this.bytesMax}`)
    return length
  }
}

function copy({ buffer, byteOffset }: Uint8Array, start: number, end: number): Uint8Array {
  return new Uint8Array(buffer, byteOffset + start, end - start).slice()
}

function viewOrCopy({ buffer, byteOffset }: Uint8Array, start: number, end: number): Uint8Array {
  const view = new Uint8Array(buffer, byteOffset + start, end - start)
  const mayShare =
    view.length < OWN_BUFFER_BYTES_MIN && view.length * PINNED_RATIO_MAX >= buffer.byteLength
  return mayShare ? view : view.slice()
}
