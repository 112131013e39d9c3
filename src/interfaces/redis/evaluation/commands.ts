import { DATABASES } from '../../../base/protocol/redis/databases.ts'
import {
  type Argv,
  type Blocked,
  type ByteString,
  isTagged,
  OK,
  type Reply,
  statusReply
} from '../../../client/redis/reply.ts'
import {
  ArgumentReader,
  fail,
  failArity,
  integer,
  parseDatabase,
  SYNTAX_ERROR
} from '../engine/arguments.ts'
import { type CommandSpec, commandKeys, type DataCommand } from '../engine/command.ts'
import { DATA_COMMANDS } from '../engine/command-table.ts'
import { subcommands } from '../engine/subcommands.ts'
import { slotOf } from '../key-slot.ts'
import type { ScanReply, ScanRequest } from './call-scans.ts'
import type { CallSubscriptions } from './call-subscriptions.ts'
import type { CallContext, ContextCommand } from './context.ts'

/** Extends the context that scripts use with the methods that this file's commands need. */
export interface DatabaseContext extends CallContext {
  /** In Unix microseconds. */
  readTime(): number
  /**
   * Lists the keys that matched `pattern` shortly before the call, adjusted for the call's own
   * writes.
   */
  listKeys(database: number, pattern: ByteString): readonly ByteString[]
  /** The same for their number, in the selected database. */
  countKeys(): number
  /** All keys of the selected database, or some of them if it is large. */
  sampleKeys(): readonly ByteString[]
  scan(request: ScanRequest): ScanReply
  clearDatabase(database: number): void
  /** Sends the message after the commit. Returns its receivers as of shortly before the call. */
  publish(channel: ByteString, payload: ByteString, isSharded: boolean): number
  readonly subscriptions: CallSubscriptions
  /** The reply that the connection's node gave to the command shortly before the call. */
  askNode(argv: Argv): Reply
}

type Run = (context: DatabaseContext, argv: Argv) => Reply | Blocked

export type Command = { readonly isReadOnly: boolean } & (
  | { readonly type: 'data'; readonly spec: DataCommand }
  | { readonly type: 'context'; readonly spec: CommandSpec & { readonly run: Run } }
)

export interface ScanOptions {
  readonly cursor: string
  readonly pattern: ByteString
  readonly count: number
  readonly type: string | undefined
}

const READ = ['readonly']
const WRITE = ['write']
const PUBLISH = ['pubsub', 'may_replicate', 'fast']

/**
 * These implementations are used inside `MULTI` and scripts. Elsewhere, executor/node-commands.ts
 * runs the commands that cover a whole database or publish a message.
 */
const DATABASE_COMMANDS: readonly (readonly [
  name: string,
  group: string,
  arity: number,
  flags: readonly string[],
  run: Run
])[] = [
  ['keys', 'generic', 2, READ, keys],
  ['scan', 'generic', -2, READ, scan],
  ['randomkey', 'generic', 1, READ, randomKey],
  ['dbsize', 'server', 1, READ, (context) => context.countKeys()],
  ['flushdb', 'server', -1, WRITE, flush],
  ['flushall', 'server', -1, WRITE, flush],
  ['time', 'server', 1, ['fast'], time],
  ['publish', 'pubsub', 3, PUBLISH, (context, argv) => publish(context, argv, false)],
  ['spublish', 'pubsub', 3, PUBLISH, (context, argv) => publish(context, argv, true)],
  ['pubsub', 'server', -2, [], (context, argv) => pubsub(context.subscriptions, argv)],
  ['info', 'server', -1, [], (context, argv) => context.askNode(argv)],
  ['command', 'server', -1, [], (context, argv) => context.askNode(argv)],
  ['lastsave', 'server', 1, [], (context) => Math.floor(context.readTime() / 1e6)],
  ['slowlog', 'server', -2, [], slowLog],
  ['cluster', 'cluster', -2, [], cluster],
  ['select', 'connection', 2, ['fast'], select],
  ['ping', 'connection', -1, ['fast'], ping],
  ['echo', 'connection', 2, ['fast'], (_, argv) => argv[1] ?? null]
]

/** All commands that can be part of a call. */
export class CommandTable {
  readonly specs = new Map<string, CommandSpec>()
  /**
   * Each command is stored under its lower-case and its upper-case name, so that most lookups need
   * no case conversion.
   */
  readonly #commands = new Map<string, Command>()
  /** Memoizes the last lookup, since each command is looked up several times in a row. */
  #lastName = ''
  #last: Command | undefined

  constructor(scriptCommands: readonly ContextCommand[]) {
    for (const spec of DATA_COMMANDS.values()) {
      this.#add({ type: 'data', spec, isReadOnly: spec.flags.includes('readonly') })
    }
    for (const spec of scriptCommands) {
      this.#add({ type: 'context', spec, isReadOnly: spec.flags.includes('readonly') })
    }
    for (const [name, group, arity, flags, run] of DATABASE_COMMANDS) {
      const spec = { name, group, arity, flags, keys: [0, 0, 0], run } as const
      this.#add({ type: 'context', spec, isReadOnly: flags !== WRITE })
    }
  }

  find(name: ByteString = ''): Command | undefined {
    if (name !== this.#lastName) {
      this.#lastName = name
      this.#last = this.#commands.get(name) ?? this.#commands.get(name.toLowerCase())
    }
    return this.#last
  }

  /** The keys that the arguments name. An unknown command has none. */
  keysOf(argv: Argv): ByteString[] {
    const command = this.find(argv[0])
    return command === undefined ? [] : commandKeys(command.spec, argv)
  }

  #add(command: Command): void {
    const { name } = command.spec
    this.specs.set(name, command.spec)
    this.#commands.set(name, command).set(name.toUpperCase(), command)
  }
}

export function parseScan(argv: Argv): ScanOptions {
  const reader = new ArgumentReader(argv, 1)
  const cursor = reader.next()
  if (!/^\d{1,20}$/.test(cursor)) fail('ERR invalid cursor')
  let pattern = '*'
  let count = 10
  let type: string | undefined
  while (reader.remaining > 0) {
    if (reader.accept('match')) pattern = reader.next()
    else if (reader.accept('count')) count = integer(reader.next())
    else if (reader.accept('type')) type = reader.next().toLowerCase()
    else fail(SYNTAX_ERROR)
  }
  return count < 1 ? fail(SYNTAX_ERROR) : { cursor, pattern, count, type }
}

/** Returns the databases that `FLUSHDB` or `FLUSHALL` empties. */
export function parseFlush(argv: Argv, selected: number): readonly number[] {
  const reader = new ArgumentReader(argv, 0)
  const isAll = reader.next().toLowerCase() === 'flushall'
  reader.acceptAny(['sync', 'async'])
  reader.end()
  return isAll ? Array.from({ length: DATABASES }, (_, index) => index) : [selected]
}

export function isStatus(reply: Reply, text: string): boolean {
  return isTagged(reply) && reply.kind === 'status' && reply.text === text
}

function keys(context: DatabaseContext, [, pattern = '*']: Argv): Reply {
  return context.listKeys(context.database, pattern)
}

function scan(context: DatabaseContext, argv: Argv): Reply {
  const { type, ...options } = parseScan(argv)
  const [cursor, keys] = context.scan({ ...options, database: context.database })
  if (type === undefined) return [cursor, keys]
  return [cursor, keys.filter((key) => isStatus(context.run(['type', key]), type))]
}

function randomKey(context: DatabaseContext): Reply {
  const keys = context.sampleKeys()
  return keys[Math.floor(context.random() * keys.length)] ?? null
}

function flush(context: DatabaseContext, argv: Argv): Reply {
  for (const database of parseFlush(argv, context.database)) context.clearDatabase(database)
  return OK
}

function time(context: DatabaseContext): Reply {
  const nowUs = context.readTime()
  return [`${Math.floor(nowUs / 1e6)}`, `${nowUs % 1e6}`]
}

/** The node answers before the call commits, and without checking the permission `admin`. */
function slowLog(context: DatabaseContext, argv: Argv): Reply {
  if (argv[1]?.toLowerCase() !== 'reset') return context.askNode(argv)
  return fail(
    'ERR SLOWLOG RESET is not allowed from script, because it cannot be undone if the script is ' +
      'stopped; send it on its own'
  )
}

function cluster(context: DatabaseContext, argv: Argv): Reply {
  const [, subcommand = '', key = ''] = argv
  const isKeySlot = argv.length === 3 && subcommand.toLowerCase() === 'keyslot'
  return isKeySlot ? slotOf(key) : context.askNode(argv)
}

const pubsub = subcommands<CallSubscriptions, Reply>({
  channels: [-2, (all, args) => all.names('channel', args)],
  numpat: [2, (all) => all.names('pattern', []).length],
  numsub: [-2, (all, names) => all.counts('channel', names)],
  shardchannels: [-2, (all, args) => all.names('shard', args)],
  shardnumsub: [-2, (all, names) => all.counts('shard', names)]
})

function publish(context: DatabaseContext, argv: Argv, isSharded: boolean): Reply {
  const [, channel = '', payload = ''] = argv
  return context.publish(channel, payload, isSharded)
}

function select(context: DatabaseContext, [, index = '']: Argv): Reply {
  context.database = parseDatabase(index)
  return OK
}

function ping(_: DatabaseContext, argv: Argv): Reply {
  return argv.length > 2 ? failArity('ping') : (argv[1] ?? statusReply('PONG'))
}
