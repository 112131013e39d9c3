import type { ByteString } from '../../../client/redis/reply.ts'
import { parseDouble } from './numbers.ts'

// Redis computes INCRBYFLOAT with the 64-bit significand of x86's `long double` and prints 17
// decimal places, so that 0.1 + 0.2 is 0.3. This file does the same with exact fractions.

const SIGNIFICAND_BITS = 64
const DECIMAL_PLACES = 17
const TEXT_BYTES_MAX = 5 * 1024 - 1
const OVERFLOW = 2n ** 16_384n
const UNDERFLOW = 2n ** 16_446n
const DECIMAL = /^([+-]?)(?=\.?\d)(\d*)(?:\.(\d*))?(?:e([+-]?\d{1,4}))?$/i

type Fraction = readonly [numerator: bigint, denominator: bigint]

export type LongDouble = Fraction | 'infinite'

export function parseLongDouble(text: ByteString): LongDouble | undefined {
  if (text.length > TEXT_BYTES_MAX) return undefined
  const [, sign, whole, fraction = '', power = '0'] = DECIMAL.exec(text) ?? []
  if (whole === undefined) {
    const value = parseDouble(text)
    if (value === undefined) return undefined
    return Number.isFinite(value) ? parseLongDouble(value.toExponential(40)) : 'infinite'
  }
  const digits = BigInt(`${sign}${whole}${fraction}`)
  const exponent = BigInt(Number(power) - fraction.length)
  const value = round(exponent < 0n ? [digits, 10n ** -exponent] : [digits * 10n ** exponent, 1n])
  const underflows = digits !== 0n && value[1] / abs(value[0]) >= UNDERFLOW
  return underflows || overflows(value) ? undefined : value
}

/** Returns the sum as text, or undefined if it is not finite. */
export function addLongDoubles(a: LongDouble, b: LongDouble): ByteString | undefined {
  if (a === 'infinite' || b === 'infinite') return undefined
  const sum = round([a[0] * b[1] + b[0] * a[1], a[1] * b[1]])
  if (overflows(sum)) return undefined
  const scaled = divide(sum[0] * 10n ** BigInt(DECIMAL_PLACES), sum[1])
  const digits = String(abs(scaled)).padStart(DECIMAL_PLACES + 1, '0')
  const fraction = `.${digits.slice(-DECIMAL_PLACES)}`.replace(/\.?0*$/, '')
  return `${scaled < 0n ? '-' : ''}${digits.slice(0, -DECIMAL_PLACES)}${fraction}`
}

function round([numerator, denominator]: Fraction): Fraction {
  const extraBits = bitLength(denominator)
  const wholeBits = bitLength((numerator << BigInt(extraBits)) / denominator) - extraBits
  const shift = BigInt(SIGNIFICAND_BITS - wholeBits)
  if (shift >= 0n) return [divide(numerator << shift, denominator), 1n << shift]
  return [divide(numerator, denominator << -shift) << -shift, 1n]
}

/** Divides, rounding to the nearest integer (ties to even). */
function divide(numerator: bigint, denominator: bigint): bigint {
  if (numerator < 0n) return -divide(-numerator, denominator)
  const quotient = numerator / denominator
  const roundsUp = 2n * (numerator % denominator) + (quotient & 1n) > denominator
  return roundsUp ? quotient + 1n : quotient
}

const abs = (value: bigint): bigint => (value < 0n ? -value : value)
const bitLength = (value: bigint): number => abs(value).toString(2).length
const overflows = (value: Fraction): boolean => abs(value[0]) / value[1] >= OVERFLOW
