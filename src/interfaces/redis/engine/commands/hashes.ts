import {
  type ByteString,
  mapReply,
  OK,
  pairsReply,
  type Reply
} from '../../../../client/redis/reply.ts'
import { ArgumentReader, commandName, fail, failArity, int64, NOT_A_FLOAT } from '../arguments.ts'
import { scanCommand } from '../collection-scan.ts'
import { type Args, type Definition, grows, reads, writes } from '../definition.ts'
import type { Keyspace } from '../keyspace.ts'
import { parseLongDouble } from '../long-double.ts'
import { parseSample, sample } from '../sampling.ts'
import type { DictionaryEntry } from '../values/dictionary.ts'
import { Hash } from '../values/hash.ts'
import { addFloats, addIntegers } from './strings.ts'

const hscan = scanCommand(openHash, ([, field, value]) => [field, value])

export const HASH_COMMANDS: readonly Definition[] = [
  reads('hget', 3, (db, [, key, field]) => openHash(db, key)?.get(field) ?? null),
  reads('hmget', -3, hmget),
  reads('hexists', 3, (db, [, key, field]) => (openHash(db, key)?.has(field) ? 1 : 0)),
  reads('hstrlen', 3, (db, [, key, field]) => openHash(db, key)?.get(field)?.length ?? 0),
  reads('hlen', 2, (db, [, key]) => openHash(db, key)?.size ?? 0),
  reads('hkeys', 2, (db, [, key]) => entriesOf(db, key).map(([, field]) => field)),
  reads('hvals', 2, (db, [, key]) => entriesOf(db, key).map(([, , value]) => value)),
  reads('hgetall', 2, (db, [, key]) => mapReply(fieldsAndValues(entriesOf(db, key)))),
  reads('hrandfield', -2, hrandfield),
  reads('hscan', -3, hscan),
  grows('hset', -4, hset),
  grows('hmset', -4, hmset),
  grows('hsetnx', 4, (db, args) => (openHash(db, args[1])?.has(args[2]) ? 0 : hset(db, args))),
  grows('hincrby', 4, hincrby),
  grows('hincrbyfloat', 4, hincrbyfloat),
  writes('hdel', -3, hdel)
]

export function openHash(db: Keyspace, key: ByteString): Hash | undefined {
  const value = db.open(key, 'hash')
  return value && new Hash(value)
}

export function openOrCreateHash(db: Keyspace, key: ByteString): Hash {
  return openHash(db, key) ?? new Hash(db.create(key, 'hash'))
}

function entriesOf(db: Keyspace, key: ByteString): DictionaryEntry[] {
  return openHash(db, key)?.entries() ?? []
}

function fieldsAndValues(entries: readonly DictionaryEntry[]): ByteString[] {
  const items: ByteString[] = []
  for (const [, field, value] of entries) items.push(field, value)
  return items
}

function hmget(db: Keyspace, args: Args): Reply {
  const hash = openHash(db, args[1])
  return args.slice(2).map((field) => hash?.get(field) ?? null)
}

function hrandfield(db: Keyspace, args: Args): Reply {
  const [, key] = args
  if (args.length === 2) return sample(db, openHash(db, key)?.indexed, 1)[0]?.[1] ?? null
  const [count, withValues] = parseSample(args, 'withvalues')
  const entries = sample(db, openHash(db, key)?.indexed, count)
  return withValues ? pairsReply(fieldsAndValues(entries)) : entries.map(([, field]) => field)
}

function hset(db: Keyspace, args: Args): Reply {
  if (args.length % 2 === 1) failArity(commandName(args))
  const [, key] = args
  const hash = openOrCreateHash(db, key)
  let added = 0
  for (const reader = new ArgumentReader(args, 2); reader.remaining > 0;) {
    if (hash.set(reader.next(), reader.next())) added++
  }
  db.changed(key, 'hash', 'hset')
  return added
}

function hmset(db: Keyspace, args: Args): Reply {
  hset(db, args)
  return OK
}

function hincrby(db: Keyspace, [, key, field, amountText]: Args): Reply {
  const amount = int64(amountText)
  const current = int64(openHash(db, key)?.get(field) ?? '0', 'ERR hash value is not an integer')
  const sum = addIntegers(current, amount)
  openOrCreateHash(db, key).set(field, String(sum), true)
  db.changed(key, 'hash', 'hincrby')
  return sum
}

function hincrbyfloat(db: Keyspace, [, key, field, amountText]: Args): Reply {
  const amount = parseLongDouble(amountText) ?? fail(NOT_A_FLOAT)
  if (amount === 'infinite') fail('ERR value is NaN or Infinity')
  const current = parseLongDouble(openHash(db, key)?.get(field) ?? '0')
  const sum = addFloats(current ?? fail('ERR hash value is not a float'), amount)
  openOrCreateHash(db, key).set(field, sum, true)
  db.changed(key, 'hash', 'hincrbyfloat')
  return sum
}

function hdel(db: Keyspace, [, key, ...fields]: Args): Reply {
  const hash = openHash(db, key)
  if (hash === undefined) return 0
  const removed = fields.filter((field) => hash.delete(field)).length
  if (removed > 0) db.shrank(key, 'hash', 'hdel', hash.size)
  return removed
}
