import { assert } from '../platform/assert.ts'
import { type ByteReader, type ByteWriter, Malformed } from './bytes.ts'

interface Typed {
  readonly type: string
}

/** The wire format of one operation: a tag byte, and then its fields. */
export interface Codec<O> {
  /** They must never change. An operation with several layouts has a tag for each. */
  readonly tags: readonly [number, ...number[]]
  /** Chooses among several tags. */
  tagOf?(operation: O): number
  /** An estimate of the encoded size. */
  size(operation: O): number
  write(writer: ByteWriter, operation: O): void
  /** Does not copy keys or values. Throws Malformed. */
  read(reader: ByteReader, tag: number): O
}

export type Codecs<O extends Typed> = {
  readonly [Type in O['type']]: Codec<O & { readonly type: Type }>
}

/** Encodes and decodes any operation of a union, with its tag. */
export class UnionCodec<O extends Typed> {
  readonly #byType: ReadonlyMap<string, Codec<O>>
  readonly #byTag: (Codec<O> | undefined)[] = new Array(256).fill(undefined)
  readonly #types: (O['type'] | undefined)[] = new Array(256).fill(undefined)

  constructor(codecs: Codecs<O>) {
    this.#byType = new Map(Object.entries<Codec<O>>(codecs))
    for (const [type, codec] of this.#byType) {
      for (const tag of codec.tags) {
        assert(this.#types[tag] === undefined, `two operations have the tag ${tag}`)
        this.#byTag[tag] = codec
        this.#types[tag] = type
      }
    }
  }

  typeOf(tag: number): O['type'] | undefined {
    return this.#types[tag]
  }

  size(operation: O): number {
    return (this.#byType.get(operation.type) as Codec<O>).size(operation)
  }

  write(writer: ByteWriter, operation: O): void {
    const codec = this.#byType.get(operation.type) as Codec<O>
    codec.write(writer.u8(codec.tagOf?.(operation) ?? codec.tags[0]), operation)
  }

  /** Throws Malformed. */
  read(reader: ByteReader): O {
    const tag = reader.u8()
    const codec = this.#byTag[tag]
    if (codec === undefined) throw new Malformed(`unknown operation ${tag}`)
    return codec.read(reader, tag)
  }
}
