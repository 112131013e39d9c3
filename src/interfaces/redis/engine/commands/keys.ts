import { OK, type Reply, statusReply } from '../../../../client/redis/reply.ts'
import {
  ArgumentReader,
  fail,
  integer,
  NO_SUCH_KEY,
  parseDatabase,
  SYNTAX_ERROR
} from '../arguments.ts'
import {
  ALL_KEYS,
  type Args,
  type Definition,
  grows,
  KEY_AFTER_SUBCOMMAND,
  reads,
  TWO_KEYS,
  writes
} from '../definition.ts'
import type { Keyspace } from '../keyspace.ts'
import { parseInt64 } from '../numbers.ts'
import { failUnknownSubcommand, subcommands } from '../subcommands.ts'
import { Dictionary, SMALL_COLLECTION_SIZE_MAX } from '../values/dictionary.ts'
import { itemCount, leafOf } from '../values/page.ts'
import { Tree } from '../values/tree.ts'
import { isIntegerSet } from './sets.ts'

const SAME_KEY = 'ERR source and destination objects are the same'
const NO_FREQUENCY = 'ERR OBJECT FREQ is not supported: access frequency is not tracked'
const NO_IDLE_TIME =
  'ERR OBJECT IDLETIME is not supported: access times are not tracked. To remove unused keys, ' +
  'give them a TTL, and renew it with GETEX or EXPIRE'

const SAMPLES_DEFAULT = 64
const EMBEDDED_STRING_BYTES_MAX = 44
const LARGE_ENCODINGS = { list: 'quicklist', set: 'hashtable', hash: 'hashtable', zset: 'skiplist' }

const object = subcommands(
  {
    encoding: [3, encoding, '<key>'],
    freq: [3, (db, [key]) => (db.has(key) ? fail(NO_FREQUENCY) : null), '<key>'],
    idletime: [3, (db, [key]) => (db.has(key) ? fail(NO_IDLE_TIME) : null), '<key>'],
    refcount: [3, (db, [key]) => (db.has(key) ? 1 : null), '<key>']
  },
  failUnknownSubcommand
)

const memory = subcommands(
  {
    usage: [-3, memoryUsage, '<key> [SAMPLES <count>]']
  },
  failUnknownSubcommand
)

export const KEY_COMMANDS: readonly Definition[] = [
  writes('del', -2, del, ALL_KEYS),
  writes('unlink', -2, del, ALL_KEYS),
  reads('exists', -2, exists, ALL_KEYS),
  reads('touch', -2, exists, ALL_KEYS),
  reads('type', 2, (db, [, key]) => statusReply(db.typeOf(key) ?? 'none')),
  writes('rename', 3, rename, TWO_KEYS),
  writes('renamenx', 3, renamenx, TWO_KEYS),
  writes('move', 3, move),
  grows('copy', -3, copy, TWO_KEYS),
  reads('object', -2, object, KEY_AFTER_SUBCOMMAND),
  reads('memory', -2, memory, KEY_AFTER_SUBCOMMAND)
]

function del(db: Keyspace, [, ...keys]: Args): Reply {
  return keys.filter((key) => db.remove(key)).length
}

function exists(db: Keyspace, [, ...keys]: Args): Reply {
  return keys.filter((key) => db.has(key)).length
}

function rename(db: Keyspace, [, source, target]: Args): Reply {
  if (!db.has(source)) fail(NO_SUCH_KEY)
  if (source === target) return OK
  db.move(source, db.database, target)
  db.changed(source, 'generic', 'rename_from')
  db.changed(target, 'generic', 'rename_to')
  return OK
}

function renamenx(db: Keyspace, args: Args): Reply {
  const [, source, target] = args
  if (db.has(source) && db.has(target)) return 0
  rename(db, args)
  return 1
}

function move(db: Keyspace, [, key, databaseText]: Args): Reply {
  const database = parseDatabase(databaseText)
  if (database === db.database) fail(SAME_KEY)
  if (!db.has(key) || db.within(database, () => db.has(key))) return 0
  db.move(key, database, key)
  db.changed(key, 'generic', 'move_from')
  db.within(database, () => db.changed(key, 'generic', 'move_to'))
  return 1
}

function copy(db: Keyspace, args: Args): Reply {
  const [, source, target] = args
  let { database } = db
  let replaces = false
  for (const reader = new ArgumentReader(args, 3); reader.remaining > 0;) {
    if (reader.accept('replace')) replaces = true
    else if (reader.accept('db')) database = parseDatabase(reader.next())
    else reader.end()
  }
  if (source === target && database === db.database) fail(SAME_KEY)
  const value = db.get(source)
  if (value === undefined) return 0
  const expiresAtMs = db.expiresAtMs(source)
  return db.within(database, () => {
    if (!replaces && db.has(target)) return 0
    db.setCopy(target, value, expiresAtMs)
    db.changed(target, 'generic', 'copy_to')
    return 1
  })
}

/**
 * Estimates a value's stored size from the first items of its B-trees. `SAMPLES 0` reads them all.
 */
function memoryUsage(db: Keyspace, args: Args): Reply {
  const [key] = args
  const reader = new ArgumentReader(args, 1)
  const samples = reader.accept('samples') ? integer(reader.next()) : SAMPLES_DEFAULT
  reader.end()
  if (samples < 0) fail(SYNTAX_ERROR)
  const value = db.get(key)
  if (value === undefined) return null
  if (typeof value === 'string') return key.length + value.length
  let total = key.length
  for (let number = 0; number < value.treeCount; number++) {
    const tree = new Tree(value, number, 0)
    const { items, bytes } = leafOf(tree.slice(0, samples || Infinity))
    if (items.length > 0) total += Math.round((bytes / items.length) * tree.size)
  }
  return total
}

/** Names the encoding that Redis typically uses for a value of this type and size. */
function encoding(db: Keyspace, [key]: Args): Reply {
  const value = db.get(key)
  if (value === undefined) return null
  if (typeof value === 'string') {
    if (value.length > EMBEDDED_STRING_BYTES_MAX) return 'raw'
    return parseInt64(value) === undefined ? 'embstr' : 'int'
  }
  if (value.type === 'string') return 'raw'
  if (value.type === 'stream') return 'stream'
  if (value.type === 'set' && isIntegerSet(new Dictionary(value))) return 'intset'
  const isSmall = itemCount(value.root(0)) <= SMALL_COLLECTION_SIZE_MAX
  return isSmall ? 'listpack' : LARGE_ENCODINGS[value.type]
}
