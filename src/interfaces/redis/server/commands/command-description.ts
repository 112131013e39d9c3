import { fieldsReply, type Reply, setReply, statusReply } from '../../../../client/redis/reply.ts'
import type { CommandSpec } from '../../engine/command.ts'

/** Where the search for keys begins, and how they are found from there. */
type KeySpec = readonly [beginSearch: Reply, findKeys: Reply]

const rule = (type: string, spec: Record<string, Reply>): Reply =>
  fieldsReply({ type, spec: fieldsReply(spec) })

const keyRange = (index: number, last: number, keystep: number): KeySpec => [
  rule('index', { index }),
  rule('range', { lastkey: last < 0 ? last : last - index, keystep, limit: 0 })
]

const keysAfterCount = (index: number): KeySpec => [
  rule('index', { index }),
  rule('keynum', { keynumidx: 0, firstkey: 1, keystep: 1 })
]

const keysAfterStreams = (startfrom: number): KeySpec => [
  rule('keyword', { keyword: 'STREAMS', startfrom }),
  rule('range', { lastkey: -1, keystep: 1, limit: 2 })
]

/** Tells a client to ask `COMMAND GETKEYS`. */
const UNKNOWN_KEYS: KeySpec = [rule('unknown', {}), rule('unknown', {})]

const MOVABLE_KEYS = byCommand<KeySpec>({
  'lmpop sintercard zdiff zinter zintercard zmpop zunion': [keysAfterCount(1)],
  'blmpop bzmpop eval eval_ro evalsha evalsha_ro fcall fcall_ro': [keysAfterCount(2)],
  'zdiffstore zinterstore zunionstore': [keyRange(1, 1, 1), keysAfterCount(2)],
  xread: [keysAfterStreams(1)],
  xreadgroup: [keysAfterStreams(4)]
})

const ALL_SHARDS = 'request_policy:all_shards'
const VARIES = 'nondeterministic_output'

/**
 * No command has `multi_shard`, because a client that splits `MSET` by slot loses its atomicity.
 */
const TIPS = byCommand({
  dbsize: [ALL_SHARDS, 'response_policy:agg_sum'],
  'flushall flushdb ping': [ALL_SHARDS, 'response_policy:all_succeeded'],
  'info randomkey': [VARIES, ALL_SHARDS, 'response_policy:special'],
  keys: [ALL_SHARDS, 'nondeterministic_output_order'],
  scan: [VARIES, 'request_policy:special', 'response_policy:special'],
  'wait waitaof': [ALL_SHARDS, 'response_policy:agg_min'],
  'dump hpttl hrandfield hscan httl lastsave pttl spop srandmember sscan time ttl': [VARIES],
  'xadd xautoclaim xclaim xpending xtrim zrandmember zscan': [VARIES]
})

/** The ACL categories of flags and groups. A group that is not listed is its own category. */
const FLAG_CATEGORIES = new Map([
  ['readonly', 'read'],
  ['write', 'write'],
  ['fast', 'fast'],
  ['blocking', 'blocking']
])
const GROUP_CATEGORIES: Readonly<Record<string, readonly string[]>> = {
  cluster: [],
  generic: ['keyspace'],
  server: [],
  'sorted-set': ['sortedset'],
  transactions: ['transaction']
}

/** An element of the reply to `COMMAND`. Its last element, the subcommands, is always empty. */
export function describeCommand(command: CommandSpec): Reply {
  const { name, arity, flags, keys } = command
  const isMovable = typeof keys === 'function'
  return [
    name,
    arity,
    statusSet(isMovable ? [...flags, 'movablekeys'] : flags),
    ...(isMovable ? [0, 0, 0] : keys),
    statusSet(categoriesOf(command).map((category) => `@${category}`)),
    TIPS.get(name) ?? [],
    keySpecsOf(command).map(([beginSearch, findKeys]) =>
      fieldsReply({
        flags: statusSet([flags.includes('readonly') ? 'RO' : 'RW']),
        begin_search: beginSearch,
        find_keys: findKeys
      })
    ),
    []
  ]
}

function categoriesOf({ flags, group }: CommandSpec): readonly string[] {
  const ofFlags = flags.flatMap((flag) => FLAG_CATEGORIES.get(flag) ?? [])
  return [...ofFlags, ...(GROUP_CATEGORIES[group] ?? [group])]
}

function keySpecsOf({ name, keys }: CommandSpec): readonly KeySpec[] {
  if (typeof keys === 'function') return MOVABLE_KEYS.get(name) ?? [UNKNOWN_KEYS]
  return keys[0] === 0 ? [] : [keyRange(...keys)]
}

const statusSet = (words: readonly string[]): Reply =>
  setReply([...new Set(words)].map(statusReply))

/** Each key of `table` lists commands, separated by spaces. */
function byCommand<T>(table: Record<string, readonly T[]>): ReadonlyMap<string, readonly T[]> {
  return new Map(
    Object.entries(table).flatMap(([names, items]) => names.split(' ').map((name) => [name, items]))
  )
}
