import { type Arguments, library } from './arguments.ts'

/** Adding this number rounds a double to the nearest integer, with ties to even. */
const ROUNDING = 2 ** 52 + 2 ** 51

/** The interface of LuaBitOp. All results are signed 32-bit integers. */
export const BIT_LIBRARY = library({
  arshift: (args) => bits(args, 0) >> bits(args, 1),
  band: (args) => fold(args, (a, b) => a & b),
  bnot: (args) => ~bits(args, 0),
  bor: (args) => fold(args, (a, b) => a | b),
  bswap: (args) => rotate(bits(args, 0) & 0xff00ff00, 8) | rotate(bits(args, 0) & 0x00ff00ff, -8),
  bxor: (args) => fold(args, (a, b) => a ^ b),
  lshift: (args) => bits(args, 0) << bits(args, 1),
  rol: (args) => rotate(bits(args, 0), bits(args, 1)),
  ror: (args) => rotate(bits(args, 0), -bits(args, 1)),
  rshift: (args) => (bits(args, 0) >>> bits(args, 1)) | 0,
  tobit: (args) => bits(args, 0),
  tohex: (args) => {
    const width = args.integer(1, 8)
    const digits = (bits(args, 0) >>> 0).toString(16).padStart(8, '0')
    return (width < 0 ? digits.toUpperCase() : digits).substring(8 - Math.abs(width))
  }
})

function bits(args: Arguments, at: number): number {
  return (args.number(at) + ROUNDING) | 0
}

function fold(args: Arguments, combine: (a: number, b: number) => number): number {
  let result = bits(args, 0)
  for (let at = 1; at < args.values.length; at++) result = combine(result, bits(args, at))
  return result
}

function rotate(value: number, left: number): number {
  return (value << left) | (value >>> -left)
}
