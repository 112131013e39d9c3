import type { Head } from '../engine/rows.ts'
import { EXPIRY_HEADER_BYTES_MAX } from '../engine/values/expiry-header.ts'

/** Omitting a value of up to this size would save no memory. */
const SMALL_BYTES_MAX = 256
const RESERVE_BYTES_MAX = 4 * 1024 * 1024

/** The part of a call's limit that it may fill with values that it may never read. */
export const keptBytesMaxOf = (bytesMax: number): number =>
  bytesMax - Math.min(RESERVE_BYTES_MAX, bytesMax / 4)

/**
 * Counts the stored values that a source of rows holds in memory. Once it is full, it omits further
 * values, because commands such as `DEL` and `EXISTS` load any number of keys but read no value.
 */
export class HeldValues {
  bytes = 0
  hasOmitted = false
  readonly #keptBytesMax: number

  constructor(keptBytesMax: number) {
    this.#keptBytesMax = keptBytesMax
  }

  /**
   * Returns the head to keep in place of `head`. If its value is omitted, `reload` runs when a
   * command first needs that value. It may interrupt the call.
   */
  admit(head: Head, reload: (length: number) => Uint8Array): Head {
    const { length } = head.bytes
    if (length > SMALL_BYTES_MAX && this.bytes + length > this.#keptBytesMax) {
      this.hasOmitted = true
      return this.#withoutValue(head, reload)
    }
    this.bytes += length
    // The value may be a view into a message, and would then keep the omitted values in memory.
    return this.hasOmitted ? { ...head, bytes: new Uint8Array(head.bytes) } : head
  }

  /** No closure in this method may refer to the value of `head`. */
  #withoutValue(head: Head, reload: (length: number) => Uint8Array): Head {
    const { length } = head.bytes
    const start = new Uint8Array(head.bytes.subarray(0, EXPIRY_HEADER_BYTES_MAX))
    let bytes: Uint8Array | undefined
    const load = (): Uint8Array => {
      if (bytes !== undefined) return bytes
      bytes = reload(length)
      this.bytes += length
      return bytes
    }
    return {
      expiresAtMs: head.expiresAtMs,
      isEncoded: head.isEncoded,
      outline: { length, start },
      get bytes(): Uint8Array {
        return load()
      }
    }
  }
}
