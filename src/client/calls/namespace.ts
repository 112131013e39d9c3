import { equalBytes, utf8Text } from '../../base/protocol/bytes.ts'
import { losslessText } from '../../base/protocol/encoding/lossless-text.ts'
import { KeyMeshError, relativeTo, UndecodableError } from '../../base/protocol/errors.ts'
import type { ReadRecord } from '../../base/protocol/reads/read.ts'
import type { Bounds, Codec, Entry, Key, KeyEntry } from '../api/key-api.ts'
import { mayKeepBytes } from '../codecs/codecs.ts'
import { isSameData } from '../codecs/same-data.ts'
import {
  checkCodec,
  checkKey,
  checkNames,
  checkValue,
  type KeyRange,
  keyPart,
  resolveRange
} from './arguments.ts'
import { withCallers } from './callers.ts'

export class Namespace<V> {
  readonly codec: Codec<V>
  readonly #prefix: Uint8Array

  constructor(codec: Codec<V>, prefix: Uint8Array = new Uint8Array(0)) {
    this.codec = codec
    this.#prefix = prefix
  }

  child<W>(prefix: Key, options: { codec?: Codec<W> | undefined } | undefined): Namespace<W> {
    if (options !== undefined) checkNames(options, ['codec'])
    const fullKey = new Uint8Array([...this.#prefix, ...keyPart(prefix)])
    // Without a codec option, inherit the parent's codec. The cast is safe if W keeps its default,
    // V.
    return new Namespace(checkCodec(options?.codec) ?? (this.codec as unknown as Codec<W>), fullKey)
  }

  fullKey(key: Key): Uint8Array {
    return checkKey(this.#prefix, key)
  }

  range(range: Bounds): KeyRange {
    return resolveRange(this.#prefix, range)
  }

  /** Throws `error`, with its `key` relative to this namespace. */
  readonly rethrow = (error: unknown): never => {
    throw relativeTo(this.#prefix, error)
  }

  /** Returns the decoder for a key read from the cluster, which must begin with the prefix. */
  decoderForStored(key: Uint8Array): EntryDecoder<V> {
    const own = this.#prefix.length === 0 ? key : key.subarray(this.#prefix.length)
    // A short copy is in V8's heap, and TextDecoder would allocate a buffer for it.
    return new EntryDecoder(this.codec, losslessText(own), own.slice())
  }

  /** Copies the key, because the caller may modify it later. */
  decoderFor(key: Key): EntryDecoder<V> {
    if (typeof key === 'string') return new EntryDecoder(this.codec, key)
    // Copy with the constructor, because `Buffer.slice` returns a view.
    const keyBytes = new Uint8Array(keyPart(key))
    return new EntryDecoder(this.codec, losslessText(keyBytes), keyBytes)
  }

  /**
   * Whether `record` reads as the value that the codec has encoded as `expected`. Another program,
   * an increment or another version of a library may have stored other bytes for that value.
   */
  readonly isSameValue = (record: ReadRecord, expected: Uint8Array): boolean => {
    const decoder = this.decoderFor('')
    try {
      const value = decoder.entry(record)?.value as V
      // The first test covers instances of any class, and the second a codec that encrypts.
      if (equalBytes(checkValue(this.codec, value), expected)) return true
      return isSameData(value, decoder.entry({ value: expected, revision: 0 })?.value)
    } catch (error) {
      // The expected value is not one that the codec rejects.
      if (error instanceof KeyMeshError) return false
      throw error
    }
  }
}

const TO_JSON: PropertyDescriptor = {
  value(this: KeyEntry) {
    const { keyBytes: _, ...readable } = this
    return readable
  }
}

/** Makes `JSON.stringify` omit `keyBytes`. The entry remains a plain object. */
export const withJsonForm = <E extends KeyEntry>(entry: E): E =>
  Object.defineProperty(entry, 'toJSON', TO_JSON)

/** Converts the records of one key to public entries, which omit the namespace prefix. */
class EntryDecoder<V> {
  readonly #codec: Codec<V>
  readonly #text: string
  /** Undefined for a key that was given as text, because most reads need only the value. */
  readonly #bytes: Uint8Array | undefined

  constructor(codec: Codec<V>, text: string, bytes?: Uint8Array) {
    this.#codec = codec
    this.#text = text
    this.#bytes = bytes
  }

  /** Throws UndecodableError. */
  entry<T extends V>(record: ReadRecord | undefined): Entry<T> | undefined {
    if (record === undefined) return undefined
    const { revision, expiresInMs } = record
    const value = this.value<T>(record)
    const entry = { key: this.#text, keyBytes: this.#bytes ?? keyPart(this.#text), value, revision }
    return withJsonForm(expiresInMs === undefined ? entry : { ...entry, expiresIn: expiresInMs })
  }

  /**
   * Like `entry`, but throws UndecodableError only when `value` is accessed, so that one bad value
   * does not end a scan or watch.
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
        throw withCallers(mapError(error))
      }
      const entry = withJsonForm({ key, keyBytes, value: undefined, ...metadata })
      return Object.defineProperty(entry, 'value', { get: value, enumerable: true }) as never
    }
  }

  keyEntry({ revision, expiresInMs }: ReadRecord): KeyEntry {
    const expiry = expiresInMs === undefined ? {} : { expiresIn: expiresInMs }
    const keyBytes = this.#bytes ?? keyPart(this.#text)
    return withJsonForm({ key: this.#text, keyBytes, revision, ...expiry })
  }

  /** Throws UndecodableError. */
  value<T extends V>({ value, revision, attributes }: ReadRecord): T {
    // Copy the bytes: a codec may keep them, which would retain the whole network frame.
    const stored = mayKeepBytes(this.#codec) ? new Uint8Array(value) : value
    try {
      const { decodeCounter } = this.#codec
      if (attributes?.isCounter && decodeCounter !== undefined) {
        return decodeCounter.call(this.#codec, Number(utf8Text(value))) as T
      }
      return this.#codec.decode(stored) as T
    } catch (cause) {
      throw new UndecodableError(this.#text, { bytes: new Uint8Array(stored), revision }, cause)
    }
  }
}
