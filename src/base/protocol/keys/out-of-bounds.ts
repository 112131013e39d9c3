import { Malformed } from '../bytes.ts'
import type { OutOfBounds } from '../commands/result.ts'
import { losslessText } from '../encoding/lossless-text.ts'
import { type Failure, failure } from '../errors.ts'
import type { DataOperation, Increment } from './operation.ts'

/** An increment that would have crossed a bound, with the counter that it found. */
export interface RefusedIncrement extends OutOfBounds {
  readonly increment: Increment
}

/** Throws Malformed unless `write` is an increment. */
export function refusedIncrement(
  write: DataOperation | undefined,
  result: OutOfBounds
): RefusedIncrement {
  if (write?.type === 'increment') return { ...result, increment: write }
  throw new Malformed('a write that is not an increment has crossed a bound')
}

export function outOfBounds({ increment, value, expiresInMs }: RefusedIncrement): Failure {
  const { key, by, min, max } = increment
  const name = JSON.stringify(losslessText(key))
  const sum = value + by
  const bound = min !== undefined && sum < min ? `minimum is ${min}` : `maximum is ${max}`
  const message =
    `the counter ${name} would go from ${value} to ${sum}, but its ${bound}; ` +
    'nothing was written'
  const expiry = expiresInMs === undefined ? {} : { expiresIn: expiresInMs }
  return { ...failure('out_of_bounds', message), key, counter: { value, ...expiry } }
}
