/** True under `npm run test:long`, which sets TEST_LONG=1. */
export const IS_LONG = process.env.TEST_LONG === '1'

/** Returns `short` under `npm test` and `long` under `npm run test:long`. */
export function scaled<T>(short: T, long: T): T {
  return IS_LONG ? long : short
}

/**
 * The seeds of a randomized test: `count` of them, beginning with `first`. TEST_SEEDS and
 * TEST_FIRST_SEED override the two.
 */
export function seeds(count: number, first = 1): number[] {
  const from = integerVariable('TEST_FIRST_SEED', 0) ?? first
  return Array.from({ length: integerVariable('TEST_SEEDS', 1) ?? count }, (_, i) => from + i)
}

/** Throws unless the environment variable is unset or an integer of at least `min`. */
export function integerVariable(name: string, min: number): number | undefined {
  const text = process.env[name]
  if (text === undefined) return undefined
  if (/^\d+$/.test(text) && Number(text) >= min) return Number(text)
  throw new Error(`${name} must be an integer of at least ${min}; got ${text}`)
}
