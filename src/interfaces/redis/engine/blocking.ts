import {
  type Argv,
  type Blocked,
  type ByteString,
  NULL_ARRAY,
  type Reply
} from '../../../client/redis/reply.ts'
import { ArgumentReader, double, fail, integerAtLeast, oneOf } from './arguments.ts'
import type { Implementation } from './definition.ts'
import type { Keyspace } from './keyspace.ts'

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

interface MultiPop<End> {
  readonly keys: readonly ByteString[]
  readonly end: End
  readonly count: number
}

/** Parses `numkeys key… end [COUNT count]` of LMPOP, ZMPOP and their blocking forms. */
function parseMultiPop<End extends string>(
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

/**
 * The commands that pop from the first of several lists or sorted sets that exists. `popFrom`
 * returns a reply for each element, or undefined if the key does not exist.
 */
export function multiKeyPops<End extends string>(
  type: Blocked['type'],
  ends: readonly End[],
  popFrom: (db: Keyspace, key: ByteString, end: End, count: number) => Reply[] | undefined
) {
  const pop = (db: Keyspace, { keys, end, count }: MultiPop<End>) => {
    for (const key of keys) {
      const elements = popFrom(db, key, end, count)
      if (elements !== undefined) return [key, elements]
    }
    return undefined
  }
  const many: Implementation = (db, args) => pop(db, parseMultiPop(args, 1, ends)) ?? NULL_ARRAY
  const manyOrBlock: Implementation = (db, args) => {
    const request = parseMultiPop(args, 2, ends)
    const timeoutMs = parseTimeout(args[1])
    return pop(db, request) ?? blocked(type, request.keys, timeoutMs, args)
  }
  function oneOrBlock(end: End): Implementation {
    return (db, args) => {
      const timeoutMs = parseTimeout(args.at(-1) as ByteString)
      const keys = args.slice(1, -1)
      return pop(db, { keys, end, count: 1 })?.flat(2) ?? blocked(type, keys, timeoutMs, args)
    }
  }
  return { many, manyOrBlock, oneOrBlock }
}
