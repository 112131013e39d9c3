import { execution } from './execution.ts'
import type { Value } from './values.ts'

// Conversions between numbers and text, with the results of C's strtod and printf.

const DECIMAL = /^[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?$/i
const OTHER_NUMERAL = /^([+-]?)(?:(0x[\da-f]+)|(inf|infinity)|nan)$/i
/** The largest double has 309 digits. Longer text is rejected without being examined. */
const NUMERAL_BYTES_MAX = 4_096

export function toNumber(value: Value): number | undefined {
  if (typeof value === 'number') return value
  if (typeof value !== 'string' || value.length > NUMERAL_BYTES_MAX) return undefined
  execution.charge(value.length)
  const text = value.trim()
  if (DECIMAL.test(text)) return Number(text)
  const match = OTHER_NUMERAL.exec(text)
  if (match === null) return undefined
  const magnitude = match[3] === undefined ? Number(match[2]) : Number.POSITIVE_INFINITY
  return match[1] === '-' ? -magnitude : magnitude
}

/** Lua prints numbers with `%.14g`. */
export function numberText(value: number, precision = 14): string {
  if (precision >= 14 && Number.isInteger(value) && value > 0 && value < 1e14) return String(value)
  return (isNegative(value) ? '-' : '') + formatFloat(Math.abs(value), 'g', precision)
}

export function isNegative(value: number): boolean {
  return value < 0 || Object.is(value, -0)
}

/** Formats a number that is not negative with the conversion `e`, `f` or `g`. */
export function formatFloat(value: number, conversion: string, precision: number): string {
  if (!Number.isFinite(value)) return Number.isNaN(value) ? 'nan' : 'inf'
  if (conversion === 'g' && value === 0) return '0'
  execution.charge(100)
  if (conversion === 'f') return fixed(value, precision)
  if (conversion === 'e') return exponential(value, precision)
  const decimals = Math.max(precision, 1) - 1
  const [mantissa = '', exponent] = exponential(value, decimals).split('e')
  const power = Number(exponent)
  if (power < -4 || power > decimals) return `${trimZeros(mantissa)}e${exponent}`
  return trimZeros(fixed(value, Math.min(decimals - power, 99)))
}

function fixed(value: number, decimals: number): string {
  // From this value on, toFixed switches to exponential notation.
  if (value >= 1e21) return BigInt(value) + (0).toFixed(decimals).slice(1)
  return roundHalfEven((digits) => value.toFixed(digits), decimals)
}

function exponential(value: number, decimals: number): string {
  const text = roundHalfEven((digits) => value.toExponential(digits), decimals)
  return text.replace(/(?<=e[+-])\d$/, '0$&')
}

/**
 * Formats a number, rounding an exact tie to the even digit as C does. JavaScript would round it
 * up.
 */
function roundHalfEven(format: (decimals: number) => string, decimals: number): string {
  const [longer, kept, exponent = ''] =
    /^([\d.]*[02468])\.?5(e.*)?$/.exec(format(decimals + 1)) ?? []
  const isTie = longer !== undefined && format(100).replace(/0+(?=e)|(?<!e.*)0+$/, '') === longer
  return isTie ? kept + exponent : format(decimals)
}

function trimZeros(text: string): string {
  return text.includes('.') ? text.replace(/\.?0*$/, '') : text
}
