import type { ByteString } from '../../../../client/redis/reply.ts'
import { fail } from '../arguments.ts'
import { UINT64_MAX } from '../numbers.ts'

/** The upper 64 bits are milliseconds, and the lower 64 bits are a sequence number. */
export type StreamId = bigint

export const ID_MAX: StreamId = 2n ** 128n - 1n

export function toId(ms: bigint, sequence: bigint): StreamId {
  return (ms << 64n) | sequence
}

export function formatId(id: StreamId): ByteString {
  return `${id >> 64n}-${id & UINT64_MAX}`
}

export function tryParseId(text: ByteString, defaultSequence = 0n): StreamId | undefined {
  const [, msText, sequenceText] = /^\+?(\d{1,63})(?:-(\d{1,63}))?$/.exec(text) ?? []
  if (msText === undefined) return undefined
  const [ms, sequence] = [BigInt(msText), BigInt(sequenceText ?? defaultSequence)]
  return ms <= UINT64_MAX && sequence <= UINT64_MAX ? toId(ms, sequence) : undefined
}

export function parseId(text: ByteString, defaultSequence = 0n): StreamId {
  const error = 'ERR Invalid stream ID specified as stream command argument'
  return tryParseId(text, defaultSequence) ?? fail(error)
}

/** Also accepts `-` and `+`, the lowest and the highest id. */
export function parseIdOrLimit(text: ByteString, defaultSequence = 0n): StreamId {
  if (text === '-') return 0n
  return text === '+' ? ID_MAX : parseId(text, defaultSequence)
}

/** Returns the first id of an interval. A leading `(` excludes the given id. */
export function parseFirstId(text: ByteString): StreamId {
  if (!text.startsWith('(')) return parseIdOrLimit(text)
  const id = parseId(text.slice(1))
  return id < ID_MAX ? id + 1n : fail('ERR invalid start ID for the interval')
}

export function parseLastId(text: ByteString): StreamId {
  if (!text.startsWith('(')) return parseIdOrLimit(text, UINT64_MAX)
  const id = parseId(text.slice(1), UINT64_MAX)
  return id > 0n ? id - 1n : fail('ERR invalid end ID for the interval')
}
