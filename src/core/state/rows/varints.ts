/** Encodes like `ByteWriter.varint`, directly into `bytes`. Returns the next offset. */
export function putVarint(bytes: Uint8Array, offset: number, value: number): number {
  let position = offset
  let rest = value
  while (rest >= 0x80) {
    bytes[position++] = (rest % 128) | 0x80
    rest = Math.floor(rest / 128)
  }
  bytes[position++] = rest
  return position
}

export function varintLength(value: number): number {
  let length = 1
  for (let rest = value; rest >= 0x80; rest = Math.floor(rest / 128)) length++
  return length
}
