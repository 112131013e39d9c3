import { GUARANTEED_BYTES } from '../../../base/platform/output-budget.ts'

// The frame header of RFC 6455, 5.2.
const FIN = 0x80
const OPCODE = 0x0f
/** This and all higher opcodes are those of control frames. */
const CLOSE = 0x08
const MASKED = 0x80
const LENGTH = 0x7f
const LENGTH_16 = 126
const LENGTH_64 = 127
const MASK_BYTES = 4

const EMPTY = Buffer.alloc(0)

interface FilterOwner {
  /** Whether the current message may grow to `bytes`. Not called for small messages. */
  admit(bytes: number): boolean
  /** Must deliver a message synchronously once it is complete. */
  parse(bytes: Buffer): void
}

/**
 * Truncates the WebSocket messages that the node has no memory for, before `ws` buffers them. At
 * least their first GUARANTEED_BYTES remain, which identify the request. Everything else passes
 * unchanged, so `ws` still enforces the protocol.
 */
export class MessageFilter {
  /** Whether the message that is being delivered is truncated. */
  isTruncated = false
  /** The payload of all data frames so far. */
  receivedBytes = 0
  readonly #owner: FilterOwner
  /** The start of an incomplete header. */
  #rest = EMPTY
  /** The size of the current message up to the end of its current frame. */
  #messageBytes = 0
  /** The first byte of the current frame. */
  #flags = 0
  /** The frame's payload that has not arrived, and the part of it that passes. */
  #missingBytes = 0
  #keptBytes = 0
  #isClosed = false

  constructor(owner: FilterOwner) {
    this.#owner = owner
  }

  push(chunk: Buffer): void {
    const bytes = this.#rest.length === 0 ? chunk : Buffer.concat([this.#rest, chunk])
    this.#rest = EMPTY
    for (let at = 0; at < bytes.length && !this.#isClosed;) {
      let start = at
      if (this.#missingBytes === 0) {
        at += headerBytesOf(bytes[at + 1] ?? 0)
        if (at > bytes.length) {
          this.#rest = Buffer.from(bytes.subarray(start))
          return
        }
        if (!this.#beginFrame(bytes, start, at)) start = at
      }
      const arrived = Math.min(this.#missingBytes, bytes.length - at)
      const kept = Math.min(this.#keptBytes, arrived)
      if (at + kept > start) this.#owner.parse(bytes.subarray(start, at + kept))
      if (this.#isData) this.receivedBytes += arrived
      at += arrived
      this.#keptBytes -= kept
      this.#missingBytes -= arrived
      if (this.#missingBytes === 0) this.#endFrame()
    }
  }

  get #isData(): boolean {
    return (this.#flags & OPCODE) < CLOSE
  }

  /** Returns whether the header between `start` and `end` passes. */
  #beginFrame(bytes: Buffer, start: number, end: number): boolean {
    const length = payloadBytesOf(bytes, start)
    this.#flags = bytes.readUInt8(start)
    this.#missingBytes = length
    this.#keptBytes = length
    if (!this.#isData || bytes.readUInt8(start + 1) < MASKED) return true
    const earlierBytes = this.#messageBytes
    this.#messageBytes += length
    if (this.#messageBytes <= GUARANTEED_BYTES) return true
    this.isTruncated ||= !this.#owner.admit(this.#messageBytes)
    if (!this.isTruncated) return true
    this.#keptBytes = Math.max(0, GUARANTEED_BYTES - earlierBytes)
    const mask = bytes.subarray(end - MASK_BYTES, end)
    if (this.#keptBytes > 0) this.#owner.parse(header(this.#flags & ~FIN, this.#keptBytes, mask))
    return false
  }

  #endFrame(): void {
    this.#isClosed = (this.#flags & OPCODE) === CLOSE
    if (!this.#isData || this.#flags < FIN) return
    // An earlier end would let the client repeat its request while it is still sending it.
    if (this.isTruncated) this.#owner.parse(header(FIN, 0, Buffer.alloc(MASK_BYTES)))
    this.isTruncated = false
    this.#messageBytes = 0
  }
}

function headerBytesOf(secondByte: number): number {
  const length = secondByte & LENGTH
  const lengthBytes = length < LENGTH_16 ? 0 : length === LENGTH_16 ? 2 : 8
  return 2 + lengthBytes + (secondByte < MASKED ? 0 : MASK_BYTES)
}

function payloadBytesOf(bytes: Buffer, start: number): number {
  const length = bytes.readUInt8(start + 1) & LENGTH
  if (length === LENGTH_64) return Number(bytes.readBigUInt64BE(start + 2))
  return length === LENGTH_16 ? bytes.readUInt16BE(start + 2) : length
}

/** Requires: `length` is below 64 KiB. */
function header(flags: number, length: number, mask: Buffer): Buffer {
  if (length < LENGTH_16) return Buffer.of(flags, MASKED | length, ...mask)
  return Buffer.of(flags, MASKED | LENGTH_16, length >> 8, length & 0xff, ...mask)
}
