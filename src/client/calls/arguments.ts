import { compareBytes, concatBytes, latin1Bytes, toUint8Array } from '../../base/protocol/bytes.ts'
import { losslessBytes } from '../../base/protocol/encoding/lossless-text.ts'
import { errorOf, failure, invalid, KeyMeshError } from '../../base/protocol/errors.ts'
import { type GroupId, groupOfPartition } from '../../base/protocol/ids.ts'
import {
  boundsProblem,
  type DataOperation,
  type Increment,
  type PutExpiry
} from '../../base/protocol/keys/operation.ts'
import { partitionOfPrefix } from '../../base/protocol/keys/partitioning.ts'
import { withoutSecrets } from '../../base/protocol/keys/redaction.ts'
import {
  KEY_BYTES_MAX,
  TIMEOUT_MS_MAX,
  TTL_MS_MAX,
  VALUE_BYTES_MAX
} from '../../base/protocol/limits.ts'
import { type KeySpan, spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import type { Consistency, Fence } from '../api/api.ts'
import type { Bounds, Codec, Key } from '../api/key-api.ts'
import { describeValue, encodeToKeep } from '../codecs/codecs.ts'
import { withCallers } from './callers.ts'

export interface CheckedOptions {
  readonly signal: AbortSignal | undefined
  readonly timeout: number | undefined
  readonly consistency: Consistency | undefined
  readonly ifRevision: number | undefined
  readonly fence: Fence | undefined
  readonly lease: Fence | undefined
  readonly retryOverloaded: boolean | undefined
  readonly allowLowDisk: boolean | undefined
}

/** `checkIncrement` and `checkExpiry` check the options that are not in CheckedOptions. */
export type OptionName = keyof CheckedOptions | 'ttl' | 'keepTtl' | 'min' | 'max'

const CONSISTENCIES: readonly unknown[] = [undefined, 'strong', 'session', 'eventual']
const NO_OPTIONS = checkOptions({}, [])

/** V8 keeps an array of this size in its heap, whereas TextEncoder allocates a native buffer. */
const SHORT_ASCII = /^[ -~]{0,64}$/

/** A span of keys and their common prefix. */
export interface KeyRange {
  readonly span: KeySpan
  readonly prefix: Uint8Array
}

/** Rejects unknown options, so that a typo such as `ifRevison` cannot drop a condition. */
export function checkOptions(
  options: object | undefined,
  allowed: readonly OptionName[]
): CheckedOptions {
  if (options === undefined) return NO_OPTIONS
  checkNames(options, allowed)
  const input = options as Partial<Record<OptionName, unknown>>
  if ('ifRevision' in input && input.ifRevision === undefined) {
    throw invalid(
      'ifRevision is undefined; omit it for an unconditional write, or use 0 for a new key'
    )
  }
  if ('fence' in input && input.fence === undefined) {
    throw invalid('fence is undefined; omit it to write without a lock')
  }
  if ('lease' in input && 'fence' in input)
    throw invalid('lease and fence cannot be combined; a lease also fences the write')
  return {
    signal: checkSignal(input.signal),
    timeout: checkTimeout(input.timeout),
    consistency: checkConsistency(input.consistency),
    ifRevision: checkInteger(input.ifRevision, 'ifRevision', 0),
    fence: input.fence === undefined ? undefined : checkFence(input.fence),
    lease: 'lease' in input ? checkFence(input.lease, 'lease') : undefined,
    retryOverloaded: checkFlag(input.retryOverloaded, 'retryOverloaded'),
    allowLowDisk: checkFlag(input.allowLowDisk, 'allowLowDisk')
  }
}

export function checkFence(fence: unknown, name = 'fence'): Fence {
  const { key, token } = (fence ?? {}) as Partial<Fence>
  const isKey = typeof key === 'string' || toUint8Array(key) !== undefined
  if (!isKey || !Number.isSafeInteger(token) || (token as number) < 1) {
    throw invalid(`a ${name} must be a lock, or an object with the key and token of a lock`)
  }
  return fence as Fence
}

export function checkNames(options: unknown, allowed: readonly string[]): void {
  if (typeof options !== 'object' || options === null)
    throw invalid(`options must be an object, not ${describeArgument(options)}`)
  for (const name of Object.keys(options)) {
    if (!allowed.includes(name)) {
      throw invalid(`unknown option ${name}; the valid options are ${allowed.join(', ')}`)
    }
  }
}

/** An unset variable must not drop an amount, a bound or a condition. */
export function refuseUndefined(options: object, names: readonly string[]): void {
  for (const name of names) {
    if (name in options && Reflect.get(options, name) === undefined)
      throw invalid(`${name} is undefined; give it a value, or omit it`)
  }
}

export function checkCodec<V>(codec: Codec<V> | undefined): Codec<V> | undefined {
  if (codec === undefined) return undefined
  const { encode, decode } = (codec ?? {}) as Partial<Codec<V>>
  if (typeof encode === 'function' && typeof decode === 'function') return codec
  throw invalid('codec must be an object with encode and decode functions, such as json()')
}

/** Returns `prefix` plus `key` in a new array, so the caller may modify `key` afterwards. */
export function checkKey(prefix: Uint8Array, key: Key): Uint8Array {
  const fullKey = prefixedKey(prefix, key)
  if (fullKey.length === 0) throw invalid('the key is empty; it must have at least one byte')
  return fullKey
}

/** Encodes a key, prefix or range bound without checking its length. */
export function keyPart(key: Key): Uint8Array {
  if (typeof key !== 'string') {
    const bytes = toUint8Array(key)
    if (bytes === undefined)
      throw invalid(`a key must be a string or a Uint8Array, not ${describeValue(key)}`)
    return bytes
  }
  const bytes = SHORT_ASCII.test(key) ? latin1Bytes(key) : losslessBytes(key)
  if (bytes === undefined)
    throw invalid('the key is not valid Unicode text; pass a Uint8Array for binary keys')
  return bytes
}

/** Encodes the value. No later change of it, or of the codec's buffer, changes the result. */
export function checkValue<V>(codec: Codec<V>, value: V): Uint8Array {
  let bytes: Uint8Array
  try {
    bytes = encodeToKeep(codec, value)
  } catch (cause) {
    if (cause instanceof KeyMeshError) throw withCallers(cause)
    throw invalid(`the codec could not encode the value: ${String(cause)}`, { cause })
  }
  if (bytes.length <= VALUE_BYTES_MAX) return bytes
  const message = `the value has ${bytes.length} bytes; the maximum is ${VALUE_BYTES_MAX}`
  throw errorOf(failure('too_large', message))
}

/** The options that a put accepts in every call. */
export const EXPIRY_OPTIONS = ['ttl', 'keepTtl'] as const

export function checkExpiry({
  ttl,
  keepTtl,
  lease
}: { readonly [Name in OptionName]?: unknown } = {}): PutExpiry {
  if (!checkFlag(keepTtl, 'keepTtl')) return ttl === undefined ? {} : { ttlMs: checkTtl(ttl) }
  if (ttl === undefined && lease === undefined) return { keepTtl: true }
  throw invalid(`keepTtl and ${ttl === undefined ? 'lease' : 'ttl'} cannot be combined`)
}

/** The options that an increment accepts in every call. */
export const COUNTER_OPTIONS = ['ttl', 'min', 'max'] as const

export function checkIncrement(
  key: Uint8Array,
  by: unknown,
  options: { readonly ttl?: unknown; readonly min?: unknown; readonly max?: unknown }
): Increment {
  refuseUndefined(options, ['min', 'max'])
  const { ttl, min, max } = options
  const increment = { type: 'increment', key, by: checkAmount(by, 'the increment') } as const
  if (ttl === undefined && min === undefined && max === undefined) return increment
  const bounds = {
    ...(min === undefined ? {} : { min: checkAmount(min, 'min') }),
    ...(max === undefined ? {} : { max: checkAmount(max, 'max') })
  }
  const problem = boundsProblem(bounds)
  if (problem !== undefined) throw invalid(problem)
  return { ...increment, ...(ttl === undefined ? {} : { ttlMs: checkTtl(ttl) }), ...bounds }
}

function checkAmount(amount: unknown, name: string): number {
  if (Number.isSafeInteger(amount)) return amount as number
  throw invalid(`${name} must be a safe integer, not ${describeArgument(amount)}`)
}

export function checkTouch(key: Uint8Array, ttl: unknown): DataOperation & { type: 'touch' } {
  return ttl === null ? { type: 'touch', key } : { type: 'touch', key, ttlMs: checkTtl(ttl) }
}

function checkTtl(ttl: unknown): number {
  const checked = checkLifetime(ttl, 'ttl', 1, TTL_MS_MAX)
  if (checked === undefined)
    throw invalid('ttl is missing; pass milliseconds, or null for no expiry')
  return checked
}

/** Rounds a fraction up, so that nothing expires earlier than it was asked to. */
export function checkLifetime(
  value: unknown,
  name: string,
  min: number,
  max: number
): number | undefined {
  if (value === undefined) return undefined
  const ms = typeof value === 'number' ? Math.ceil(value) : Number.NaN
  if (ms >= min && ms <= max) return ms
  throw invalid(`${name} must be from ${min} to ${max} ms, not ${describeArgument(value)}`)
}

export function checkTimeout(timeout: unknown): number | undefined {
  if (timeout === undefined) return undefined
  if (typeof timeout !== 'number') {
    throw invalid(`timeout must be a number, not ${describeArgument(timeout)}`)
  }
  if (timeout > 0 && timeout <= TIMEOUT_MS_MAX) return timeout
  throw invalid(`timeout must be more than 0 and at most ${TIMEOUT_MS_MAX} ms, not ${timeout}`)
}

export function checkConsistency(consistency: unknown): Consistency | undefined {
  if (CONSISTENCIES.includes(consistency)) return consistency as Consistency | undefined
  const given = describeArgument(consistency)
  throw invalid(`consistency must be strong, session or eventual, not ${given}`)
}

export function checkSignal(signal: unknown): AbortSignal | undefined {
  if (signal === undefined) return undefined
  // `instanceof` would reject a signal from another realm, such as a test runner's sandbox.
  const { aborted, addEventListener } = (signal ?? {}) as Partial<AbortSignal>
  if (typeof aborted === 'boolean' && typeof addEventListener === 'function') {
    return signal as AbortSignal
  }
  throw invalid(`signal must be an AbortSignal, not ${describeArgument(signal)}`)
}

export function checkFlag(value: unknown, name: string): boolean | undefined {
  if (value === undefined || typeof value === 'boolean') return value
  throw invalid(`${name} must be true or false, not ${describeArgument(value)}`)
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
  throw invalid(`${name} must be an integer from ${min} to ${max}, not ${describeArgument(value)}`)
}

/** Quotes strings, so that a message distinguishes "5" from 5. */
export function describeArgument(value: unknown): string {
  return typeof value === 'string' ? JSON.stringify(withoutSecrets(value)) : describeValue(value)
}

export function resolveRange(prefix: Uint8Array, range: Bounds): KeyRange {
  const fullKey = prefixedKey(prefix, range.prefix ?? '')
  let { start, end } = spanOfPrefix(fullKey)
  if (range.start !== undefined) {
    const from = prefixedKey(prefix, range.start)
    if (compareBytes(from, start) > 0) start = from
  }
  if (range.end !== undefined) {
    const to = prefixedKey(prefix, range.end)
    if (end === undefined || compareBytes(to, end) < 0) end = to
  }
  return { span: { start, end }, prefix: fullKey }
}

function prefixedKey(prefix: Uint8Array, key: Key): Uint8Array {
  const part = keyPart(key)
  const isNew = prefix.length === 0 && typeof key === 'string'
  const fullKey = isNew ? part : concatBytes([prefix, part])
  if (fullKey.length <= KEY_BYTES_MAX) return fullKey
  const message = `the key has ${fullKey.length} bytes; the maximum is ${KEY_BYTES_MAX}`
  throw errorOf(failure('too_large', message))
}

/** Returns the groups that may hold keys of the range. */
export function groupsOf({ span, prefix }: KeyRange, partitions: number): readonly GroupId[] {
  if (span.end !== undefined && compareBytes(span.start, span.end) >= 0) return []
  const single = partitionOfPrefix(prefix, partitions)
  if (single !== undefined) return [groupOfPartition(single)]
  // `Array.from` with a length takes several times as long.
  return new Array(partitions).fill(0).map((_, partition) => groupOfPartition(partition))
}
