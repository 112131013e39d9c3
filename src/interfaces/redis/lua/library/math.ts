import { power } from '../operators.ts'
import { NO_VALUES, raise, type Table } from '../values.ts'
import { type Arguments, library } from './arguments.ts'

const UNARY = [
  'abs',
  'acos',
  'asin',
  'atan',
  'ceil',
  'cos',
  'cosh',
  'exp',
  'floor',
  'log',
  'log10',
  'sin',
  'sinh',
  'sqrt',
  'tan',
  'tanh'
] as const
const RANDOM_MAX = 2 ** 31 - 1

/** The generator lrand48 of POSIX, so that a seed gives the same sequence as in Redis. */
export class Rand48 {
  #state: bigint

  /** `state` has 48 bits. */
  constructor(state: number) {
    this.#state = BigInt(state)
  }

  seed(seed: number): void {
    this.#state = (BigInt(seed >>> 0) << 16n) | 0x330en
  }

  fraction(): number {
    this.#state = BigInt.asUintN(48, this.#state * 0x5deece66dn + 0xbn)
    return (Number(this.#state >> 17n) % RANDOM_MAX) / RANDOM_MAX
  }
}

/** `generator` returns the random number generator of the running script. */
export function mathLibrary(generator: () => Rand48): Table {
  const remainder = (args: Arguments) => args.number(0) % args.number(1)
  return library(
    {
      ...Object.fromEntries(
        UNARY.map((name) => [name, (args: Arguments) => Math[name](args.number(0))])
      ),
      atan2: (args) => Math.atan2(args.number(0), args.number(1)),
      deg: (args) => args.number(0) / (Math.PI / 180),
      fmod: remainder,
      frexp: (args) => splitExponent(args.number(0)),
      ldexp: (args) => scale(args.number(0), args.integer(1)),
      max: (args) =>
        args.values.reduce<number>((a, _, at) => Math.max(a, args.number(at)), args.number(0)),
      min: (args) =>
        args.values.reduce<number>((a, _, at) => Math.min(a, args.number(at)), args.number(0)),
      mod: remainder,
      modf: (args) => [Math.trunc(args.number(0)), args.number(0) % 1 || 0],
      pow: (args) => power(args.number(0), args.number(1)),
      rad: (args) => args.number(0) * (Math.PI / 180),
      random: (args) => random(args, generator().fraction()),
      randomseed: (args) => {
        generator().seed(args.integer(0))
        return NO_VALUES
      }
    },
    { huge: Number.POSITIVE_INFINITY, pi: Math.PI }
  )
}

function random(args: Arguments, fraction: number): number {
  const count = args.values.length
  if (count === 0) return fraction
  if (count > 2) raise('wrong number of arguments')
  const low = count === 1 ? 1 : args.integer(0)
  const high = args.integer(count - 1)
  if (low > high) args.reject(count - 1, 'interval is empty')
  return low + Math.floor(fraction * (high - low + 1))
}

/** Multiplies in two steps, because the power of two alone may overflow. */
function scale(value: number, exponent: number): number {
  const half = Math.trunc(exponent / 2)
  return value * 2 ** half * 2 ** (exponent - half)
}

function splitExponent(value: number): number[] {
  if (value === 0 || !Number.isFinite(value)) return [value, 0]
  let exponent = Math.floor(Math.log2(Math.abs(value)))
  while (Math.abs(scale(value, -exponent)) >= 1) exponent++
  return [scale(value, -exponent), exponent]
}
