import { formatFloat, isNegative } from '../numbers.ts'
import { raise } from '../values.ts'
import type { Arguments } from './arguments.ts'
import { StringBuilder } from './string-builder.ts'

const SPECIFIER = /%([-+ #0]{0,5})(\d{0,2})(?:\.(\d{0,2}))?(.?)/gs
const RADIXES: Readonly<Record<string, number>> = { d: 10, i: 10, u: 10, o: 8, x: 16, X: 16 }
const ESCAPES: Readonly<Record<string, string>> = { '\r': '\\r', '\0': '\\000' }

interface Specifier {
  readonly flags: string
  readonly width: number
  readonly precision: number | undefined
  readonly conversion: string
}

/** Implements `string.format`. */
export function format(args: Arguments): string {
  const template = args.string(0)
  const result = new StringBuilder()
  let copied = 0
  let argument = 1
  for (const match of template.matchAll(SPECIFIER)) {
    const [text, flags = '', width, digits, conversion = ''] = match
    result.add(template.slice(copied, match.index))
    copied = match.index + text.length
    if (text === '%%') {
      result.add('%')
    } else if (conversion === 'q') {
      result.addQuoted(
        args.string(argument++),
        /["\\\n\r\0]/g,
        (found) => ESCAPES[found] ?? `\\${found}`
      )
    } else {
      const precision = digits === undefined ? undefined : Number(digits)
      result.add(convert({ flags, width: Number(width), precision, conversion }, args, argument++))
    }
  }
  result.add(template.slice(copied))
  return result.text
}

function convert(specifier: Specifier, args: Arguments, at: number): string {
  const { conversion, precision } = specifier
  if (conversion === 's') return pad(args.string(at).slice(0, precision), specifier)
  if (conversion === 'c') return pad(String.fromCharCode(args.integer(at) & 0xff), specifier)
  if (/\d/.test(conversion)) raise('invalid format (width or precision too long)')
  if (!/[diuoxXeEfgG]/.test(conversion)) raise(`invalid option '%${conversion}' to 'format'`)
  const text = (conversion in RADIXES ? integerText : floatText)(args.number(at), specifier)
  return pad(/[XEG]/.test(conversion) ? text.toUpperCase() : text, specifier)
}

function integerText(value: number, specifier: Specifier): string {
  const { conversion, flags, precision } = specifier
  const isSigned = conversion === 'd' || conversion === 'i'
  const fits = Math.abs(value) < 2 ** (isSigned ? 63 : 64)
  const whole = fits ? BigInt(Math.trunc(value)) : -(2n ** 63n)
  const magnitude = isSigned && whole < 0n ? -whole : BigInt.asUintN(64, whole)
  const radix = RADIXES[conversion]
  let prefix = isSigned ? sign(whole < 0n, flags) : ''
  if (flags.includes('#') && whole !== 0n && radix !== 10) prefix = radix === 8 ? '0' : '0x'
  const digits = magnitude.toString(radix)
  if (precision === undefined) return padWithZeros(prefix, digits, specifier)
  return prefix + (whole === 0n ? '' : digits).padStart(precision, '0')
}

function floatText(value: number, specifier: Specifier): string {
  const { conversion, flags, precision = 6 } = specifier
  const prefix = sign(isNegative(value), flags)
  const digits = formatFloat(Math.abs(value), conversion.toLowerCase(), precision)
  return Number.isFinite(value) ? padWithZeros(prefix, digits, specifier) : prefix + digits
}

function sign(isMinus: boolean, flags: string): string {
  return isMinus ? '-' : (['+', ' '].find((flag) => flags.includes(flag)) ?? '')
}

function padWithZeros(prefix: string, digits: string, { flags, width }: Specifier): string {
  const hasZeros = flags.includes('0') && !flags.includes('-')
  return prefix + (hasZeros ? digits.padStart(width - prefix.length, '0') : digits)
}

function pad(text: string, { flags, width }: Specifier): string {
  return flags.includes('-') ? text.padEnd(width) : text.padStart(width)
}
