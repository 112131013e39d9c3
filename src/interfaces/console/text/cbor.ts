import { displayCbor } from '../../../layers/cbor/display.ts'
import { type ByteString, encodeText, toArray } from './bytes.ts'

/** Returns undefined unless the cbor codec has written the bytes. */
export function cborAsText(bytes: ByteString, layout: 'line' | 'indented'): ByteString | undefined {
  const text = displayCbor(toArray(bytes), layout)
  return text && encodeText(text)
}
