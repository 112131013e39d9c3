// The part of the Protocol Buffers wire format that etcd's key-value service uses.

const VARINT = 0
const LENGTH_DELIMITED = 2

export function integerField(number: number, value: number): Uint8Array {
  return Buffer.from([...varint(8 * number + VARINT), ...varint(value)])
}

/** The header and the content of a field, which the caller joins with the rest of the message. */
export function bytesField(number: number, content: string | Uint8Array): Uint8Array[] {
  const bytes = typeof content === 'string' ? Buffer.from(content) : content
  return [Buffer.from([...varint(8 * number + LENGTH_DELIMITED), ...varint(bytes.length)]), bytes]
}

/** The contents of all length-delimited fields with this number, as views of `message`. */
export function bytesFieldsOf(message: Uint8Array, number: number): Uint8Array[] {
  return fieldsOf(message, number).filter((field) => typeof field !== 'number')
}

/** A message omits an integer that is 0. */
export function integerFieldOf(message: Uint8Array, number: number): number {
  return fieldsOf(message, number).find((field) => typeof field === 'number') ?? 0
}

function fieldsOf(message: Uint8Array, number: number): (Uint8Array | number)[] {
  let offset = 0
  const readVarint = (): number => {
    for (let value = 0, factor = 1; ; factor *= 128) {
      const byte = message[offset++]
      if (byte === undefined) throw new Error('the message ends within a number')
      value += (byte & 127) * factor
      if (byte < 128) return value
    }
  }
  const found: (Uint8Array | number)[] = []
  while (offset < message.length) {
    const tag = readVarint()
    const type = tag % 8
    if (type !== VARINT && type !== LENGTH_DELIMITED)
      throw new Error(`the message has a field of wire type ${type}`)
    const valueOrLength = readVarint()
    if (type === VARINT) {
      if (tag >>> 3 === number) found.push(valueOrLength)
      continue
    }
    const end = offset + valueOrLength
    if (end > message.length) throw new Error('the message ends within a field')
    if (tag >>> 3 === number) found.push(message.subarray(offset, end))
    offset = end
  }
  return found
}

function varint(value: number): number[] {
  return value < 128 ? [value] : [(value % 128) + 128, ...varint(Math.floor(value / 128))]
}
