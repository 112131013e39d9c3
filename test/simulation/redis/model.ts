import type { Argv } from '../../../src/client/redis/reply.ts'
import type { PlainReply } from '../../support/redis/plain-reply.ts'

/** The elements of two keys of one type. The model shares no code with the engine. */
export type ModelState = readonly [string[], string[]]

/** Several commands are sent as a transaction. */
export interface ModelCall {
  readonly commands: readonly Argv[]
  /** Changes the elements of the two keys in place, and returns the expected reply. */
  apply(first: string[], second: string[]): PlainReply
  /** What happens by itself at any time after the call has begun. */
  readonly later?: ModelCall
  /** Removes the parts of the actual reply that the model does not predict. */
  readonly normalize?: (reply: PlainReply) => PlainReply
}

export interface CallArguments {
  readonly a: string
  readonly b: string
  /** Unique, and ordered like `serial`. */
  readonly element: string
  readonly serial: number
  /** One of a few values. */
  readonly common: string
}

/** The first call reads all elements of the first key. */
type Model = (args: CallArguments) => readonly ModelCall[]

/** It writes a key that it does not declare. */
const ADD_LENGTH = "return redis.call('incrby', ARGV[1], redis.call('strlen', KEYS[1]))"

const call = (argv: Argv, apply: ModelCall['apply']): ModelCall => ({ commands: [argv], apply })
const sorted = (reply: PlainReply): PlainReply => (Array.isArray(reply) ? reply.toSorted() : reply)

function assign(target: string[], elements: readonly string[]): number {
  target.splice(0, target.length, ...elements)
  return target.length
}

function add(set: string[], element: string): number {
  const before = set.length
  return assign(set, [...new Set([...set, element])].sort()) - before
}

function remove(set: string[], element: string): number {
  return (
    set.length -
    assign(
      set,
      set.filter((other) => other !== element)
    )
  )
}

function increment(value: string[], by: number): number {
  value[0] = `${Number(value[0] ?? 0) + by}`
  return Number(value[0])
}

function move(from: string[], to: string[]): PlainReply {
  const moved = from.splice(0, 1)
  to.push(...moved)
  return moved[0] ?? null
}

const anyType: Model = ({ a, b }) => [
  call(['del', a], (x) => Math.sign(x.splice(0).length)),
  call(['exists', a, b], (x, y) => Math.sign(x.length) + Math.sign(y.length)),
  call(['rename', a, b], (x, y) =>
    x.length > 0 && assign(y, x.splice(0)) ? 'OK' : '-ERR no such key'
  )
]

const strings: Model = ({ a, b, serial }) => [
  call(['get', a], (x) => x[0] ?? null),
  call(['mget', a, b], (x, y) => [x[0] ?? null, y[0] ?? null]),
  call(['incrby', a, `${serial}`], (x) => increment(x, serial)),
  call(['set', a, `${serial}`], (x) => assign(x, [`${serial}`]) && 'OK'),
  call(['eval', ADD_LENGTH, '1', a, b], (x, y) => increment(y, x[0]?.length ?? 0)),
  call(['setnx', a, `${serial}`], (x) => (x.length === 0 ? x.push(`${serial}`) : 0)),
  {
    commands: [
      ['decr', a],
      ['incr', b]
    ],
    apply: (x, y) => [increment(x, -1), increment(y, 1)]
  }
]

const lists: Model = ({ a, b, element, common }) => [
  call(['lrange', a, '0', '-1'], (x) => x),
  call(['rpush', a, element, common], (x) => x.push(element, common)),
  call(['lpush', a, element], (x) => x.unshift(element)),
  call(['blpop', a, '0.8'], (x) => (x.length > 0 ? [a, ...x.splice(0, 1)] : null)),
  call(['brpop', a, '3'], (x) => (x.length > 0 ? [a, ...x.splice(-1)] : null)),
  call(['blpop', a, b, '0.6'], (x, y) => {
    if (x.length > 0) return [a, ...x.splice(0, 1)]
    return y.length > 0 ? [b, ...y.splice(0, 1)] : null
  }),
  call(['blmove', a, b, 'left', 'right', '0.5'], move)
]

const sets: Model = ({ a, b, element, common }) => [
  { ...call(['smembers', a], (x) => x), normalize: sorted },
  call(['sadd', a, element, common], (x) => add(x, element) + add(x, common)),
  call(['srem', a, common], (x) => remove(x, common)),
  call(['sunionstore', b, a, b], (x, y) => assign(y, [...new Set([...x, ...y])].sort()))
]

const hashes: Model = ({ a, element, common }) => [
  { ...call(['hvals', a], (x) => x), normalize: sorted },
  call(
    ['hset', a, element.trim(), element, common.trim(), common],
    (x) => add(x, element) + add(x, common)
  ),
  call(['hdel', a, common.trim()], (x) => remove(x, common)),
  call(['hget', a, common.trim()], (x) => (x.includes(common) ? common : null))
]

/** The field `f` has a value such as `v7`, or `v7 expiring` in the model if it has a TTL. */
const expiringFields: Model = ({ a, b, serial }) => {
  const expiring = `v${serial} expiring`
  const fieldIn = (x: string[]): string => x.find((value) => value !== 'other') ?? ''
  const valuesOf = (x: string[]): string[] => x.map((value) => value.replace(' expiring', ''))
  const persist = (x: string[]): PlainReply => {
    const field = fieldIn(x)
    assign(x, valuesOf(x))
    return [field === '' ? -2 : field.endsWith('expiring') ? 1 : -1]
  }
  const hpersist = ['hpersist', a, 'fields', '1', 'f']
  const ttlMs = 50 + ((serial * 97) % 900)
  const store = call(['hsetex', a, 'px', `${ttlMs}`, 'fields', '1', 'f', `v${serial}`], (x) => {
    remove(x, fieldIn(x))
    return add(x, expiring)
  })
  const later = call(['expiry', `v${serial}`], (x, y) => remove(x, expiring) + remove(y, expiring))
  return [
    { ...call(['hvals', a], valuesOf), normalize: sorted },
    { ...store, later },
    { ...store, later },
    call(['hset', a, 'other', 'other'], (x) => add(x, 'other')),
    call(hpersist, persist),
    { commands: [hpersist, ['hlen', b]], apply: (x, y) => [persist(x), y.length] },
    {
      commands: [
        ['hlen', a],
        ['hlen', b]
      ],
      apply: (x, y) => [x.length, y.length]
    }
  ]
}

const sortedSets: Model = ({ a, element, serial }) => [
  call(['zrange', a, '0', '-1'], (x) => x),
  call(['zadd', a, `${serial}`, element], (x) => add(x, element)),
  call(['zadd', a, 'nx', `${serial}`, element], (x) => add(x, element)),
  call(['bzpopmin', a, '0.5'], (x) => {
    const lowest = x.shift()
    return lowest === undefined ? null : [a, lowest, `${Number(lowest)}`]
  })
]

const streams: Model = ({ a, element }) => [
  call(['xrange', a, '-', '+'], (x) => x.map((value, at) => [`1-${at}`, ['field', value]])),
  call(['xadd', a, '1-*', 'field', element], (x) => `1-${x.push(element) - 1}`),
  call(['xlen', a], (x) => x.length)
]

/** For a database that has only these two keys, in one partition. */
const wholeDatabase: Model = () => [
  call(['dbsize'], (x, y) => Math.sign(x.length) + Math.sign(y.length)),
  call(['flushdb'], (x, y) => {
    for (const elements of [x, y]) elements.length = 0
    return 'OK'
  })
]

export const MODELS = {
  strings,
  lists,
  sets,
  hashes,
  expiringFields,
  sortedSets,
  streams,
  anyType,
  wholeDatabase
} as const
