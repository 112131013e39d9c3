import { utf8Text } from '../protocol/bytes.ts'
import { UndecodableError } from '../protocol/errors.ts'
import type { ReadRecord } from '../protocol/read.ts'
import type { Codec, Entry, Key, KeyEntry, Range } from './api.ts'
import {
  checkCodec,
  checkKey,
  checkNames,
  type KeyRange,
  keyPart,
  resolveRange
} from './arguments.ts'

/** Keys that are not UTF-8 show replacement characters. */
const lenientUtf8 = new TextDecoder('utf-8', { ignoreBOM: true })

/** The keys that begin with a prefix, and how their values are read and written. */
export class Namespace<V> {
  readonly codec: Codec<V>
  readonly #prefix: Uint8Array

  constructor(codec: Codec<V>, prefix: Uint8Array = new Uint8Array(0)) {
    this.codec = codec
    this.#prefix = prefix
  }

  /** Throws what is wrong with the arguments. */
  child<W>(prefix: Key, options: { codec?: Codec<W> } | undefined): Namespace<W> {
    if (options !== undefined) checkNames(options, ['codec'])
    const fullKey = new Uint8Array([...this.#prefix, ...keyPart(prefix)])
    // Without a codec of its own W is V: the type parameter's default.
    return new Namespace(checkCodec(options?.codec) ?? (this.codec as unknown as Codec<W>), fullKey)
  }

  /** See checkKey. */
  fullKey(key: Key): Uint8Array {
    return checkKey(this.#prefix, key)
  }

  /** The keys that `range` names, and what they all begin with. Throws what is wrong with it. */
  range(range: Range): KeyRange {
    return resolveRange(this.#prefix, range)
  }

  /** A whole key as this scope calls it. Requires: it begins with the prefix. */
  decoderForStored(key: Uint8Array): EntryDecoder<V> {
    const keyBytes = key.slice(this.#prefix.length)
    return new EntryDecoder(this.codec, lenientUtf8.decode(keyBytes), keyBytes)
  }

  /** A caller may change the array while it waits: it is read before. */
  decoderFor(key: Key): EntryDecoder<V> {
    // No `slice`: that of a Buffer is a view.
    const keyBytes = new Uint8Array(keyPart(key))
    const text = typeof key === 'string' ? key : lenientUtf8.decode(keyBytes)
    return new EntryDecoder(this.codec, text, keyBytes)
  }
}

/** A key as its caller calls it. */
export class EntryDecoder<V> {
  readonly #codec: Codec<V>
  readonly #text: string
  readonly #bytes: Uint8Array

  constructor(codec: Codec<V>, text: string, bytes: Uint8Array) {
    this.#codec = codec
    this.#text = text
    this.#bytes = bytes
  }

  /** Throws UndecodableError. */
  entry<T extends V>(record: ReadRecord | undefined): Entry<T> | undefined {
    if (record === undefined) return undefined
    const { revision, expiresInMs } = record
    const expiry = expiresInMs === undefined ? {} : { expiresIn: expiresInMs }
    const value = this.#decode<T>(record)
    return { key: this.#text, keyBytes: this.#bytes, value, revision, ...expiry }
  }

  /**
   * For scans and watches: one value that the codec cannot read ends none of them. Reading `value`
   * throws the UndecodableError, as `at` made it.
   */
  lazyEntry<T extends V>(
    record: ReadRecord,
    mapError = (error: UndecodableError) => error
  ): Entry<T> {
    try {
      return this.entry<T>(record) as Entry<T>
    } catch (error) {
      if (!(error instanceof UndecodableError)) throw error
      const { key, keyBytes, ...metadata } = this.keyEntry(record)
      const value = (): never => {
        throw mapError(error)
      }
      const entry = { key, keyBytes, value: undefined, ...metadata }
      return Object.defineProperty(entry, 'value', { get: value, enumerable: true }) as never
    }
  }

  /** The same without a value. */
  keyEntry({ revision, expiresInMs }: ReadRecord): KeyEntry {
    const expiry = expiresInMs === undefined ? {} : { expiresIn: expiresInMs }
    return { key: this.#text, keyBytes: this.#bytes, revision, ...expiry }
  }

  #decode<T extends V>({ value, revision, attributes }: ReadRecord): T {
    // Codecs may keep what they get, and the frame should not live as long.
    const stored = new Uint8Array(value)
    try {
      const { decodeCounter } = this.#codec
      if (attributes?.isCounter && decodeCounter !== undefined) {
        return decodeCounter.call(this.#codec, Number(utf8Text(value))) as T
      }
      return this.#codec.decode(stored) as T
    } catch (cause) {
      throw new UndecodableError(this.#text, { bytes: stored, revision }, cause)
    }
  }
}
