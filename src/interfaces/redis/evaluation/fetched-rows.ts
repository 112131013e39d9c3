import { type PageSet, readPageSet, writePageSet } from '../../../base/protocol/redis/pages.ts'
import { Decoder, Encoder, readNumber, writeNumber } from '../../../client/redis/codec.ts'
import type { Head } from '../engine/rows.ts'

export interface FetchedKey {
  readonly revision: number
  /** If the key is absent: a log index since which it has not been created. Otherwise 0. */
  readonly absentSince: number
  readonly head: Head | undefined
  readonly pageSet: PageSet
}

export const ABSENT_KEY: FetchedKey = { revision: 0, absentSince: 0, head: undefined, pageSet: '' }

/**
 * The answer to a `fetch` query, read at one moment. If the rows are large, the lists may end
 * early, but each has at least the first requested item.
 */
export interface FetchedRows {
  readonly time: number
  readonly applied: number
  readonly keys: readonly FetchedKey[]
  readonly pages: readonly (Uint8Array | undefined)[]
}

export function encodeFetchedRows({ time, applied, keys, pages }: FetchedRows): Uint8Array {
  const encoder = new Encoder().number(time).number(applied)
  encoder.list(keys, (_, { revision, absentSince, head, pageSet }) => {
    encoder.number(revision).number(absentSince).optional(head, writeHead)
    writePageSet(encoder.fields, pageSet)
  })
  encoder.list(pages, (_, page) => encoder.optional(page, ({ fields }, row) => fields.bytes(row)))
  return encoder.finish()
}

export function decodeFetchedRows(bytes: Uint8Array): FetchedRows {
  const decoder = new Decoder(bytes)
  return {
    time: decoder.number(),
    applied: decoder.number(),
    keys: decoder.list(() => ({
      revision: decoder.number(),
      absentSince: decoder.number(),
      head: decoder.optional(readHead),
      pageSet: readPageSet(decoder.fields)
    })),
    pages: decoder.list(() => decoder.optional(({ fields }) => fields.bytes()))
  }
}

function writeHead(encoder: Encoder, { bytes, expiresAtMs, isEncoded }: Head): void {
  encoder.fields.bytes(bytes)
  encoder.optional(expiresAtMs, writeNumber).boolean(isEncoded)
}

function readHead(decoder: Decoder): Head {
  const bytes = decoder.fields.bytes()
  return { bytes, expiresAtMs: decoder.optional(readNumber), isEncoded: decoder.boolean() }
}
