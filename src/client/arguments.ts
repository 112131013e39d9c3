import { compareBytes, concatBytes, toUint8Array, utf8 } from '../protocol/bytes.ts'
import { errorOf, failure, invalid, KeyMeshError } from '../protocol/errors.ts'
import { type GroupId, groupOfPartition } from '../protocol/ids.ts'
import { KEY_BYTES_MAX, TIMEOUT_MS_MAX, TTL_MS_MAX, VALUE_BYTES_MAX } from '../protocol/limits.ts'
import { partitionOfPrefix } from '../protocol/partitioning.ts'
import { type KeySpan, spanOfPrefix } from '../protocol/scan.ts'
import type { Codec, Consistency, Fence, Key, Range } from './api.ts'
import { describeValue } from './codecs.ts'

/** What a caller may say about a call, checked. */
export interface CheckedOptions {
  readonly signal: AbortSignal | undefined
  readonly timeout: number | undefined
  readonly consistency: Consistency | undefined
  readonly ttl: number | undefined
  readonly ifRevision: number | undefined
  readonly fence: Fence | undefined
}

export type OptionName = keyof CheckedOptions

const NO_OPTIONS: CheckedOptions = {
  signal: undefined,
  timeout: undefined,
  consistency: undefined,
  ttl: undefined,
  ifRevision: undefined,
  fence: undefined
}

/**
 * Options that are not `allowed` are refused, not passed over: who writes `{ ifRevison: 3 }` or
 * asks for what this version has not must not get an unconditional write.
 */
export function checkOptions(
  options: object | undefined,
  allowed: readonly OptionName[]
): CheckedOptions {
  if (options === undefined) return NO_OPTIONS
  checkNames(options, allowed)
  const input = options as Partial<Record<OptionName, unknown>>
  if ('ifRevision' in input && input.ifRevision === undefined) {
    throw invalid(
      'ifRevision is undefined: leave it out for an unconditional write, use 0 for a new key'
    )
  }
  if ('fence' in input && input.fence === undefined) {
    throw invalid('fence is undefined: leave it out for a write that depends on no lock')
  }
  return {
    signal: checkSignal(input.signal),
    timeout: checkTimeout(input.timeout),
    consistency: checkConsistency(input.consistency),
    ttl: checkInteger(input.ttl, 'ttl', 1, TTL_MS_MAX),
    ifRevision: checkInteger(input.ifRevision, 'ifRevision', 0),
    fence: input.fence === undefined ? undefined : checkFence(input.fence)
  }
}

/** Throws invalid_argument unless `fence` is a lock, or has its key and token. */
export function checkFence(fence: unknown): Fence {
  const { key, token } = (fence ?? {}) as Partial<Fence>
  const isKey = typeof key === 'string' || toUint8Array(key) !== undefined
  if (!isKey || !Number.isSafeInteger(token) || (token as number) < 1) {
    throw invalid('a fence is a lock, or the key and the token of one')
  }
  return fence as Fence
}

/** Throws invalid_argument unless `options` is an object of `allowed` names. */
export function checkNames(options: unknown, allowed: readonly string[]): void {
  if (typeof options !== 'object' || options === null) throw invalid('options want an object')
  for (const name of Object.keys(options)) {
    if (!allowed.includes(name)) {
      throw invalid(`there is no option ${name} here; there are: ${allowed.join(', ')}`)
    }
  }
}

export function checkCodec<V>(codec: Codec<V> | undefined): Codec<V> | undefined {
  if (codec === undefined) return undefined
  const { encode, decode } = (codec ?? {}) as Partial<Codec<V>>
  if (typeof encode === 'function' && typeof decode === 'function') return codec
  throw invalid('codec is an object with the functions encode and decode, as json()')
}

/** A key with the prefix of its namespace before it. A copy: the caller may change its array. */
export function checkKey(prefix: Uint8Array, key: Key): Uint8Array {
  const fullKey = concatBytes([prefix, keyPart(key)])
  if (fullKey.length === 0) throw invalid('a key has at least one byte')
  if (fullKey.length > KEY_BYTES_MAX) {
    throw errorOf(
      failure('too_large', `the key has ${fullKey.length} bytes; the maximum is ${KEY_BYTES_MAX}`)
    )
  }
  return fullKey
}

/** The bytes of a key or of a part of one; it may be empty. */
export function keyPart(key: Key): Uint8Array {
  if (typeof key !== 'string') {
    const bytes = toUint8Array(key)
    if (bytes === undefined) throw invalid('a key is a string or a Uint8Array')
    return bytes
  }
  if (!key.isWellFormed()) throw invalid('the key has half a surrogate pair: not UTF-8')
  return utf8(key)
}

/** Encoded by `codec`, as a copy that nobody else changes. */
export function checkValue<V>(codec: Codec<V>, value: V): Uint8Array {
  let encoded: unknown
  try {
    encoded = codec.encode(value)
  } catch (cause) {
    if (cause instanceof KeyMeshError) throw cause
    throw invalid(`the codec could not encode the value: ${String(cause)}`, { cause })
  }
  const bytes = toUint8Array(encoded)
  if (bytes === undefined) throw invalid('the codec made no Uint8Array')
  if (bytes.length > VALUE_BYTES_MAX) {
    const message = `the value has ${bytes.length} bytes; the maximum is ${VALUE_BYTES_MAX}`
    throw errorOf(failure('too_large', message))
  }
  return new Uint8Array(bytes)
}

export function checkDelta(by: unknown): number {
  if (Number.isSafeInteger(by)) return by as number
  throw invalid(`increment goes by a safe integer, not ${describeArgument(by)}`)
}

/** A ttl that must be there. */
export function checkTtl(ttl: unknown): number {
  const checked = checkInteger(ttl, 'ttl', 1, TTL_MS_MAX)
  if (checked === undefined) throw invalid('ttl is missing: milliseconds, or null for no expiry')
  return checked
}

export function checkTimeout(timeout: unknown): number | undefined {
  if (timeout === undefined) return undefined
  const isValid = typeof timeout === 'number' && timeout > 0 && timeout <= TIMEOUT_MS_MAX
  if (!isValid) throw invalid(`timeout is more than 0 and at most ${TIMEOUT_MS_MAX} ms`)
  return timeout
}

export function checkConsistency(consistency: unknown): Consistency | undefined {
  switch (consistency) {
    case undefined:
    case 'strong':
    case 'session':
    case 'eventual':
      return consistency
    default:
      throw invalid('consistency is strong, session or eventual')
  }
}

export function checkSignal(signal: unknown): AbortSignal | undefined {
  if (signal === undefined) return undefined
  // Of whichever realm: a test runner may have a class of its own.
  const { aborted, addEventListener } = (signal ?? {}) as Partial<AbortSignal>
  if (typeof aborted === 'boolean' && typeof addEventListener === 'function') {
    return signal as AbortSignal
  }
  throw invalid('signal wants an AbortSignal')
}

export function checkInteger(
  value: unknown,
  name: string,
  min: number,
  max = Number.MAX_SAFE_INTEGER
): number | undefined {
  if (value === undefined) return undefined
  const isValid =
    Number.isSafeInteger(value) && (value as number) >= min && (value as number) <= max
  if (isValid) return value as number
  throw invalid(`${name} is a whole number from ${min} to ${max}, not ${describeArgument(value)}`)
}

/** So that text and what it reads as are not taken for one. */
function describeArgument(value: unknown): string {
  return typeof value === 'string' ? JSON.stringify(value) : describeValue(value)
}

/** Keys of a span, and what all of them begin with. */
export interface KeyRange {
  readonly span: KeySpan
  readonly prefix: Uint8Array
}

/** The keys that `range` names behind `prefix`. Throws what is wrong with it. */
export function resolveRange(prefix: Uint8Array, range: Range): KeyRange {
  const fullKey = checkBound(prefix, range.prefix ?? '')
  let { start, end } = spanOfPrefix(fullKey)
  if (range.start !== undefined) {
    const from = checkBound(prefix, range.start)
    if (compareBytes(from, start) > 0) start = from
  }
  if (range.end !== undefined) {
    const to = checkBound(prefix, range.end)
    if (end === undefined || compareBytes(to, end) < 0) end = to
  }
  return { span: { start, end }, prefix: fullKey }
}

function checkBound(prefix: Uint8Array, key: Key): Uint8Array {
  const bound = concatBytes([prefix, keyPart(key)])
  if (bound.length <= KEY_BYTES_MAX) return bound.slice()
  const message = `the key has ${bound.length} bytes; the maximum is ${KEY_BYTES_MAX}`
  throw errorOf(failure('too_large', message))
}

/** The groups that hold keys of `span`, all of which begin with `prefix`. */
export function groupsOf({ span, prefix }: KeyRange, partitions: number): readonly GroupId[] {
  if (span.end !== undefined && compareBytes(span.start, span.end) >= 0) return []
  const single = partitionOfPrefix(prefix, partitions)
  if (single !== undefined) return [groupOfPartition(single)]
  return Array.from({ length: partitions }, (_, partition) => groupOfPartition(partition))
}
