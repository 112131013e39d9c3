import type { ByteReader, ByteWriter } from '../bytes.ts'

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
  write(writer: ByteWriter, operation: O, tag: number): void
  /** Does not copy keys or values. Throws Malformed. */
  read(reader: ByteReader, tag: number): O
}

export type Codecs<O extends Typed> = {
  readonly [Type in O['type']]: Codec<O & { readonly type: Type }>
}
