import { unlessMalformed } from '../../../base/protocol/bytes.ts'
import { decodeMsgpack } from '../../../client/codecs/msgpack-decoder.ts'
import { type ByteString, encodeText, fromArray, toArray } from './bytes.ts'

/** Converts MessagePack to JSON for display. Returns undefined if the bytes are not MessagePack. */
export function msgpackAsJson(bytes: ByteString): ByteString | undefined {
  return unlessMalformed(() =>
    encodeText(JSON.stringify(decodeMsgpack(toArray(bytes)), toJsonValue))
  )
}

function toJsonValue(_name: string, value: unknown): unknown {
  if (value instanceof Uint8Array) return { base64: btoa(fromArray(value)) }
  const isInexpressible =
    typeof value === 'bigint' || (typeof value === 'number' && !Number.isFinite(value))
  return isInexpressible ? String(value) : value
}
