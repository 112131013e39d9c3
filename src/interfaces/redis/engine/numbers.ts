import type { ByteString } from '../../../client/redis/reply.ts'

export const INT64_MAX = 2n ** 63n - 1n
export const INT64_MIN = -(2n ** 63n)
export const UINT64_MAX = 2n ** 64n - 1n

const INTEGER = /^(?:0|-?[1-9]\d{0,18})$/
const DECIMAL = /^[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?$/i
const HEXADECIMAL = /^([+-]?)0x(?=\.?[\da-f])([\da-f]*)(?:\.([\da-f]*))?(?:p([+-]?\d+))?$/i
const INFINITY = /^[+-]?inf(?:inity)?$/i

/** Accepts only the canonical form: no plus sign, leading zeros or spaces. */
export function parseInt64(text: ByteString): bigint | undefined {
  if (!INTEGER.test(text)) return undefined
  const value = BigInt(text)
  return isInt64(value) ? value : undefined
}

/** Like `parseInt64`, but rounds above 2^53. That is exact enough for counts and positions. */
export function parseInteger(text: ByteString): number | undefined {
  const isValid = text.length < 19 ? INTEGER.test(text) : parseInt64(text) !== undefined
  return isValid ? Number(text) : undefined
}

export function isInt64(value: bigint): boolean {
  return value >= INT64_MIN && value <= INT64_MAX
}

/** Converts `value` to a number if it is a safe integer. */
export function narrow(value: bigint): number | bigint {
  const rounded = Number(value)
  return Number.isSafeInteger(rounded) ? rounded : value
}

/** Accepts what C's `strtod` accepts, except for NaN, spaces, overflow and underflow. */
export function parseDouble(text: ByteString): number | undefined {
  if (DECIMAL.test(text)) {
    const value = Number(text)
    const underflows = value === 0 && /^[^e]*[1-9]/i.test(text)
    return Number.isFinite(value) && !underflows ? value : undefined
  }
  if (INFINITY.test(text)) return text[0] === '-' ? -Infinity : Infinity
  const [, sign, whole, fraction = '', exponent = '0'] = HEXADECIMAL.exec(text) ?? []
  if (whole === undefined) return undefined
  const value = Number(`0x${whole}${fraction}`) * 2 ** (Number(exponent) - 4 * fraction.length)
  if (!Number.isFinite(value)) return undefined
  return sign === '-' ? -value : value
}

/** Returns the shortest text that parses as `value`, in the notation that Redis 7.2 chooses. */
export function formatDouble(value: number): ByteString {
  if (Object.is(value, -0)) return '-0'
  if (Number.isSafeInteger(value)) return String(value)
  if (Number.isNaN(value)) return 'nan'
  if (!Number.isFinite(value)) return value > 0 ? 'inf' : '-inf'
  if (Number.isInteger(value) && Math.abs(value) <= 2 ** 62) return String(BigInt(value))
  const scientific = value.toExponential()
  const [mantissa = '', power] = scientific.split('e')
  const digits = mantissa.replace('.', '')
  const exponent = Number(power)
  const zeros = exponent + 1 - digits.length + (value < 0 ? 1 : 0)
  if (zeros >= 0) return zeros < 8 ? digits + '0'.repeat(zeros) : scientific
  return zeros > -7 || Math.abs(exponent) < 4 ? String(value) : scientific
}
