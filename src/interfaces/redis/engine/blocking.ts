import {
  type Argv,
  type Blocked,
  type ByteString,
  NULL_ARRAY
} from '../../../client/redis/reply.ts'
import { ArgumentReader, double, fail, integerAtLeast, oneOf } from './arguments.ts'

export function blocked(
  type: Blocked['type'],
  keys: readonly ByteString[],
  timeoutMs: number,
  retry: Argv
): Blocked {
  const replies = { timeoutReply: NULL_ARRAY, immediateReply: NULL_ARRAY }
  return { kind: 'blocked', type, keys, timeoutMs, retry, ...replies }
}

/** Parses a timeout in seconds, and returns it in milliseconds. */
export function parseTimeout(seconds: ByteString): number {
  const error = 'ERR timeout is not a float or out of range'
  return checkTimeout(Math.ceil(double(seconds, error) * 1000))
}

export function checkTimeout(timeoutMs: number): number {
  if (timeoutMs < 0) fail('ERR timeout is negative')
  if (timeoutMs >= 2 ** 63) fail('ERR timeout is out of range')
  return Math.min(Math.abs(timeoutMs), Number.MAX_SAFE_INTEGER)
}

export interface MultiPop<End> {
  readonly keys: readonly ByteString[]
  readonly end: End
  readonly count: number
}

/** Parses `numkeys key… end [COUNT count]` of LMPOP, ZMPOP and their blocking forms. */
export function parseMultiPop<End extends string>(
  argv: Argv,
  start: number,
  ends: readonly End[]
): MultiPop<End> {
  const reader = new ArgumentReader(argv, start)
  const keys = reader.take(integerAtLeast(reader.next(), 1, 'ERR numkeys should be greater than 0'))
  const end = oneOf(reader.next(), ends)
  const count = reader.accept('count')
    ? integerAtLeast(reader.next(), 1, 'ERR count should be greater than 0')
    : 1
  reader.end()
  return { keys, end, count }
}
