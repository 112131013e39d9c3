import { isUtf8 } from 'node:buffer'
import { Readable } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { sumOf } from '../../../base/platform/sum.ts'

/** A multiple of three, so that base64 needs no padding between slices. */
const SLICE_BYTES = 48 * 1024
const PIECE_CHARACTERS = 64 * 1024

/**
 * Serializes `value` as its reader takes the text, with byte strings in the form of `jsonBytes`.
 * Escapes can make JSON six times as large as the bytes, so the whole text is never built.
 */
export function jsonStream(value: unknown): Readable {
  return Readable.from(piecesOf(value), { objectMode: false })
}

/** The size in bytes of what `jsonStream` yields for `value`. */
export function jsonSizeOf(value: unknown): number {
  return sumOf(serialize(value), (text) => Buffer.byteLength(text))
}

async function* piecesOf(value: unknown): AsyncGenerator<string> {
  let piece = ''
  for (const text of serialize(value)) {
    piece += text
    if (piece.length < PIECE_CHARACTERS) continue
    yield piece
    piece = ''
    await nextTurn()
  }
  if (piece !== '') yield piece
}

function* serialize(value: unknown): Generator<string> {
  if (value instanceof Uint8Array) yield* serializeBytes(value)
  else if (typeof value !== 'object' || value === null) yield JSON.stringify(value)
  else {
    const isArray = Array.isArray(value)
    yield isArray ? '[' : '{'
    for (const [i, [name, field]] of Object.entries(value).entries()) {
      yield `${i > 0 ? ',' : ''}${isArray ? '' : `${JSON.stringify(name)}:`}`
      yield* serialize(field)
    }
    yield isArray ? ']' : '}'
  }
}

function* serializeBytes({ buffer, byteOffset, length }: Uint8Array): Generator<string> {
  const bytes = Buffer.from(buffer, byteOffset, length)
  const decoder = isUtf8(bytes) ? new TextDecoder('utf-8', { ignoreBOM: true }) : undefined
  yield decoder === undefined ? '{"base64":"' : '"'
  for (let at = 0; at < length; at += SLICE_BYTES) {
    const slice = bytes.subarray(at, at + SLICE_BYTES)
    if (decoder === undefined) yield slice.toString('base64')
    else yield JSON.stringify(decoder.decode(slice, { stream: true })).slice(1, -1)
  }
  yield decoder === undefined ? '"}' : '"'
}
