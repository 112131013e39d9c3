import { type ByteString, OK, type Reply } from '../../../../client/redis/reply.ts'
import { ALL_KEYS, type Args, type Definition, grows, reads } from '../definition.ts'
import type { Keyspace } from '../keyspace.ts'
import { readString, updateString } from '../string-access.ts'
import { addElements, encode, estimate, mergeInto, REGISTERS } from '../values/hyperloglog.ts'

export const HYPERLOGLOG_COMMANDS: readonly Definition[] = [
  grows('pfadd', -2, pfadd),
  // Unlike in Redis, PFCOUNT does not cache its result in the value, which would make it a write.
  reads('pfcount', -2, (db, [, ...keys]) => estimate(unionOf(db, keys)), ALL_KEYS),
  grows('pfmerge', -2, pfmerge, ALL_KEYS)
]

const EMPTY = encode(new Uint8Array(REGISTERS))

function unionOf(db: Keyspace, keys: readonly ByteString[]): Uint8Array {
  const registers = new Uint8Array(REGISTERS)
  for (const key of keys) {
    db.charge(REGISTERS)
    mergeInto(registers, readString(db, key) ?? EMPTY)
  }
  return registers
}

function pfadd(db: Keyspace, [, key, ...elements]: Args): Reply {
  const stored = readString(db, key)
  db.charge(REGISTERS)
  const updated = addElements(stored ?? EMPTY, elements)
  if (stored !== undefined && updated === undefined) return 0
  updateString(db, key, updated ?? EMPTY)
  db.changed(key, 'string', 'pfadd')
  return 1
}

function pfmerge(db: Keyspace, [, ...keys]: Args): Reply {
  const [target] = keys
  updateString(db, target, encode(unionOf(db, keys)))
  db.changed(target, 'string', 'pfadd')
  return OK
}
