import { checkOptions, type NodeOptions } from '../server/options.ts'
import { CLIENT_SETTINGS, CONSISTENCY, JSON_OUTPUT } from './client-settings.ts'
import {
  DATA,
  HTTP,
  LOG_LEVEL,
  processSettings,
  START_SETTINGS,
  startSettings
} from './node/start-settings.ts'
import type { CommandResult, Invocation, StreamedResult } from './result.ts'
import {
  anyText,
  count,
  duration,
  flag,
  isMissingFile,
  list,
  type OptionSpec,
  type Setting,
  type SettingValues,
  type Sources,
  setting
} from './settings.ts'

interface CommandSpec {
  /** Words: `cluster nodes` is a command of the group `cluster`. */
  readonly name: string
  /** Each with what it means; one that may be left out is in brackets. */
  readonly args: readonly (readonly [name: string, help: string])[]
  readonly summary: string
  readonly options: OptionSpec
  /** Lines of the help that show it at work. */
  readonly examples: readonly string[]
}

/** A command that asks a cluster something, and ends. */
export interface ClientCommand extends CommandSpec {
  readonly kind: 'client'
  run(invocation: Invocation): Promise<CommandResult | StreamedResult>
}

/** A command that goes on until it is stopped, and says by itself what there is to say. */
export interface NodeCommand extends CommandSpec {
  readonly kind: 'node'
  run(values: SettingValues, sources: Sources): Promise<void>
}

/** A command that works on this machine alone, and ends. */
export interface LocalCommand extends CommandSpec {
  readonly kind: 'local'
  run(values: SettingValues): Promise<CommandResult>
}

export type CliCommand = ClientCommand | NodeCommand | LocalCommand

/** What any command may find in a configuration file: they share one. */
const CONFIG_FILE_SETTINGS: readonly Setting[] = [
  ...START_SETTINGS,
  ...CLIENT_SETTINGS,
  CONSISTENCY
]

const BASE64URL = flag('base64url', 'KEY is base64url: for keys that are not UTF-8')
const IF_REVISION = count('ifRevision', 'R', 'only if the key is at revision R; 0: if it is absent')
const PREFIX = setting('prefix', 'P', 'all keys that begin with it')
const ANY_PREFIX = anyText('prefix', 'P', 'all keys that begin with it; may be empty')
const KEY = ['KEY', 'text, or base64url with --base64url'] as const

/** Undefined: a file that it reads is not there yet. Throws InvalidOptions. */
function unlessMissing<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch (error) {
    if (isMissingFile(error)) return undefined
    throw error
  }
}

// Each loads what it needs when it is called: the parts of a node must not slow a `get` down.
const start: NodeCommand = {
  kind: 'node',
  name: 'start',
  args: [],
  summary: 'run a node',
  options: { settings: START_SETTINGS, flags: [], fileSettings: CONFIG_FILE_SETTINGS },
  examples: [
    'keymesh start --bootstrap                          a cluster of one, on this machine',
    'keymesh start --seed /ip4/10.0.0.1/tcp/7101 …      one node more for the cluster there'
  ],
  run: async (values, sources) => {
    const readNode = (): NodeOptions => {
      const { node } = startSettings(values, sources)
      checkOptions(node)
      return node
    }
    const node = unlessMissing(readNode)
    const { start: run } = await import('./node/start.ts')
    await run({ ...processSettings(values), readNode: () => node ?? readNode() })
  }
}

const dev: NodeCommand = {
  kind: 'node',
  name: 'dev',
  args: [],
  summary: 'run a store for development on this machine, and show how to use it',
  options: {
    settings: [
      DATA,
      HTTP,
      { ...LOG_LEVEL, help: 'of the log on stderr (default warn)' },
      JSON_OUTPUT
    ],
    flags: [
      count('nodes', 'N', 'nodes of the cluster, up to 9 (default 1, or those that have data)'),
      setting(
        'listen',
        'HOST:PORT',
        'where clients find the first node (default port 7101, or free)'
      )
    ],
    fileSettings: CONFIG_FILE_SETTINGS
  },
  examples: [
    'keymesh dev                  one node; its data is in ./keymesh-data',
    'keymesh dev --nodes 3        end one of them, and the others go on'
  ],
  run: async (values) => (await import('./node/dev.ts')).dev(values)
}

const recover: LocalCommand = {
  kind: 'local',
  name: 'recover',
  args: [],
  summary: 'make a new cluster of one data directory, when the majority of the old one is lost',
  options: {
    settings: [DATA, JSON_OUTPUT],
    flags: [
      flag('dryRun', 'tell what would come of it, and change nothing'),
      flag('acceptDataLoss', 'partitions that the directory cannot give back begin empty')
    ],
    fileSettings: CONFIG_FILE_SETTINGS
  },
  examples: [
    'keymesh recover --data /var/lib/keymesh --dry-run     what is left, and what may be missing',
    'keymesh recover --data /var/lib/keymesh',
    '',
    'For a cluster whose majority is lost for good: while it may come back, wait for it. The node',
    'must be stopped. The old data is kept beside the new one.'
  ],
  run: async (values) => (await import('./node/recover.ts')).recover(values)
}

const get: ClientCommand = {
  kind: 'client',
  name: 'get',
  args: [KEY],
  summary: 'write the value of a key to standard output',
  options: options([...CLIENT_SETTINGS, CONSISTENCY], [BASE64URL]),
  examples: [
    'keymesh get user:1                the value, byte for byte',
    'keymesh get user:1 --json         with its revision, and expiresIn if it has a ttl'
  ],
  run: async (invocation) => (await import('./keys/get-put-delete.ts')).get(invocation)
}

const put: ClientCommand = {
  kind: 'client',
  name: 'put',
  args: [KEY, ['VALUE', 'text; - for standard input, up to 1 MiB']],
  summary: 'write a value',
  options: options(CLIENT_SETTINGS, [
    duration('ttl', 'the key expires after it, as 500ms, 10s, 5m, 2h, 1d'),
    IF_REVISION,
    flag('ifAbsent', 'only if there is no such key'),
    BASE64URL
  ]),
  examples: [
    'keymesh put user:1 Ada',
    'keymesh put logo - < logo.png',
    'keymesh put job mine --if-absent --ttl 10s',
    'keymesh put -- -key -value        words that begin with - come after --'
  ],
  run: async (invocation) => (await import('./keys/get-put-delete.ts')).put(invocation)
}

const remove: ClientCommand = {
  kind: 'client',
  name: 'delete',
  args: [['[KEY]', KEY[1]]],
  summary: 'delete a key, or all that begin with a prefix',
  options: options(CLIENT_SETTINGS, [PREFIX, IF_REVISION, BASE64URL]),
  examples: [
    'keymesh delete user:1',
    'keymesh delete user:1 --if-revision 17',
    'keymesh delete --prefix user:     one after the other, not at one moment'
  ],
  run: async (invocation) => (await import('./keys/get-put-delete.ts')).remove(invocation)
}

const scan: ClientCommand = {
  kind: 'client',
  name: 'scan',
  args: [],
  summary: 'list keys in the order of their bytes',
  options: options(
    [...CLIENT_SETTINGS, CONSISTENCY],
    [
      ANY_PREFIX,
      anyText('start', 'KEY', 'that key and those after it'),
      setting('end', 'KEY', 'those before that key'),
      count('limit', 'N', 'so many at most'),
      flag('keysOnly', 'without their values'),
      flag('reverse', 'from the last to the first'),
      flag('base64url', 'keys are base64url, in options and answers')
    ]
  ),
  examples: [
    'keymesh scan --prefix user: --limit 10',
    'keymesh scan --start 2026-01 --end 2026-02 --keys-only',
    'keymesh scan --reverse --limit 1 --json          the last key of all'
  ],
  run: async (invocation) => (await import('./keys/scan.ts')).scan(invocation)
}

const watch: ClientCommand = {
  kind: 'client',
  name: 'watch',
  args: [['[KEY]', 'the one key; or --prefix']],
  summary: 'tell every change of a key, or of keys with a prefix, as it happens',
  options: options(CLIENT_SETTINGS, [
    ANY_PREFIX,
    setting('from', 'CURSOR', 'go on behind the change with this cursor: see --json'),
    flag('base64url', 'keys are base64url, in options and answers')
  ]),
  examples: [
    'keymesh watch user:1',
    "keymesh watch --prefix ''                         all keys",
    'keymesh watch --prefix user: --json               a line of JSON each, with its cursor'
  ],
  run: async (invocation) => (await import('./keys/watch.ts')).watch(invocation)
}

const txn: ClientCommand = {
  kind: 'client',
  name: 'txn',
  args: [['[FILE]', 'what to do, in lines or JSON; - or nothing: standard input']],
  summary: 'read and write several keys at one moment: all of it or nothing',
  options: options(CLIENT_SETTINGS, [
    setting('id', 'ID', 'run nothing: tell what became of the transaction ID'),
    flag('base64url', 'every KEY is base64url: for keys that are not UTF-8')
  ]),
  examples: [
    "printf 'put a 1\\nput b 2' | keymesh txn         both or neither",
    'keymesh txn transfer.txt                         with a file of lines as these:',
    '',
    '  # Take the seat if it is free, else tell who has it. Conditions come first.',
    '  if seat:12A absent',
    '  if balance:ada = 100',
    "  put seat:12A 'Ada L.' ttl 15m                # quotes around what has spaces",
    '  increment balance:ada -100',
    '  delete waiting:ada',
    '  else',
    '  get seat:12A',
    '',
    'Lines, each one condition or operation:',
    '  if KEY revision R         0: only if there is no such key',
    '  if KEY exists',
    '  if KEY absent',
    '  if KEY = VALUE',
    '  if KEY lock TOKEN         the lock of KEY is held with this token',
    '  put KEY VALUE [ttl TIME]',
    '  delete KEY',
    '  get KEY                   with what earlier lines did',
    '  increment KEY [BY]        by 1 unless given',
    '  else                      what comes after it runs if a condition does not hold',
    '  "…" has the escapes of JSON, \'…\' has none; # begins a comment.',
    '  Or the JSON of POST /v1/txn: {"if":[…],"ops":[…],"else":[…]}.',
    '  Exit code 1: a condition does not hold, and what stands after else was run.'
  ],
  run: async (invocation) => (await import('./keys/txn.ts')).txn(invocation)
}

const lock: ClientCommand = {
  kind: 'client',
  name: 'lock',
  args: [KEY, ['[COMMAND...]', 'what to run while the lock is held, after --']],
  summary: 'run a command while a lock is held',
  options: options(CLIENT_SETTINGS, [
    duration('ttl', 'the lock is free so long after this command vanished (default 10s)'),
    duration('wait', 'how long to wait for it; 0s: not at all (default: for ever)'),
    flag('shared', 'beside others who share it'),
    setting('owner', 'TEXT', 'who holds it, for others to see (default: host and pid)'),
    BASE64URL
  ]),
  examples: [
    'keymesh lock backup -- ./backup.sh          one at a time in the whole cluster',
    'keymesh lock backup --wait 0s -- ./backup.sh || echo somebody is at it',
    '',
    'COMMAND has KEYMESH_LOCK_KEY and KEYMESH_LOCK_TOKEN in its environment: what it writes to',
    'the store under that fence is refused once the lock is another’s. If the lock is lost it',
    'gets SIGTERM. The exit code is that of COMMAND; 1 if the lock was not got.'
  ],
  run: async (invocation) => (await import('./keys/lock.ts')).lock(invocation)
}

const status: ClientCommand = {
  kind: 'client',
  name: 'status',
  args: [],
  summary: 'tell whether the cluster is there and whole',
  options: options(CLIENT_SETTINGS, []),
  examples: [
    'keymesh status || alert           1 if a partition has no leader, 3 if nobody answers',
    'keymesh status --json'
  ],
  run: async (invocation) => (await import('./cluster/status.ts')).status(invocation)
}

const nodes: ClientCommand = {
  kind: 'client',
  name: 'cluster nodes',
  args: [],
  summary: 'list the nodes, as the one that answers sees them',
  options: options(CLIENT_SETTINGS, []),
  examples: ['keymesh cluster nodes', 'keymesh cluster nodes --json    with whole ids'],
  run: async (invocation) => (await import('./cluster/status.ts')).nodes(invocation)
}

const partitions: ClientCommand = {
  kind: 'client',
  name: 'cluster partitions',
  args: [],
  summary: 'list the partitions with their leaders and replicas',
  options: options(CLIENT_SETTINGS, []),
  examples: ['keymesh cluster partitions', 'keymesh cluster partitions --json    with whole ids'],
  run: async (invocation) => (await import('./cluster/status.ts')).partitions(invocation)
}

const WAIT = flag('wait', 'tell how far it is, and end when all has moved')
const NODE = ['NODE', 'its id, or the end of it that the tables show, or its host name'] as const

const plan: ClientCommand = {
  kind: 'client',
  name: 'cluster plan',
  args: [],
  summary: 'tell which replicas move, or would if the cluster were changed',
  options: options(CLIENT_SETTINGS, [
    list('drain', 'NODE', 'as if NODE were drained'),
    list('remove', 'NODE', 'as if NODE were removed'),
    count('replicas', 'N', 'as if N replicas were wanted')
  ]),
  examples: [
    'keymesh cluster plan                          what moves now, and what waits',
    'keymesh cluster plan --remove 3fGh7KqW        what would, and whether it may',
    'keymesh cluster plan --replicas 5 --json      partition by partition'
  ],
  run: async (invocation) => (await import('./cluster/plan.ts')).plan(invocation)
}

const drain: ClientCommand = {
  kind: 'client',
  name: 'cluster drain',
  args: [NODE],
  summary: 'move everything off a node that stays: before a repair, say',
  options: options(CLIENT_SETTINGS, [WAIT]),
  examples: ['keymesh cluster drain 3fGh7KqW --wait && ssh node-3 reboot'],
  run: async (invocation) => (await import('./cluster/change.ts')).changeNode('drain', invocation)
}

const undrain: ClientCommand = {
  kind: 'client',
  name: 'cluster undrain',
  args: [NODE],
  summary: 'let a node have replicas again that was to be drained or removed',
  options: options(CLIENT_SETTINGS, [WAIT]),
  examples: ['keymesh cluster undrain 3fGh7KqW'],
  run: async (invocation) => (await import('./cluster/change.ts')).changeNode('undrain', invocation)
}

const removeNode: ClientCommand = {
  kind: 'client',
  name: 'cluster remove',
  args: [NODE],
  summary: 'move everything off a node, then let it go for good',
  options: options(CLIENT_SETTINGS, [WAIT]),
  examples: [
    'keymesh cluster remove 3fGh7KqW --wait        a node that is dead goes in the same way'
  ],
  run: async (invocation) => (await import('./cluster/change.ts')).changeNode('remove', invocation)
}

const set: ClientCommand = {
  kind: 'client',
  name: 'cluster set',
  args: [
    ['[NAME]', 'replicas, replace-after, moves or move-rate; without it all are told'],
    ['[VALUE]', 'as 5, 10m or 32MiB']
  ],
  summary: 'change a setting of the cluster',
  options: options(CLIENT_SETTINGS, [WAIT]),
  examples: [
    'keymesh cluster set                           what is set',
    'keymesh cluster set replicas 5 --wait',
    'keymesh cluster set replace-after 30m         a silent node keeps its replicas for so long',
    'keymesh cluster set moves 2                   partitions that move at a time',
    'keymesh cluster set move-rate 8MiB            a second, from each node'
  ],
  run: async (invocation) => (await import('./cluster/set.ts')).set(invocation)
}

const upgrade: ClientCommand = {
  kind: 'client',
  name: 'cluster upgrade',
  args: [],
  summary: 'allow what a new version brought, once all nodes run it',
  options: options(CLIENT_SETTINGS, []),
  examples: ['keymesh cluster upgrade    from then on no node can run the version before'],
  run: async (invocation) => (await import('./cluster/change.ts')).upgrade(invocation)
}

/** First words of commands of two words. */
export const GROUPS: Readonly<Record<string, string>> = { cluster: 'look at the cluster, steer it' }

/** In the order of the help. */
export const COMMANDS: readonly CliCommand[] = [
  dev,
  start,
  status,
  get,
  put,
  remove,
  scan,
  watch,
  txn,
  lock,
  nodes,
  partitions,
  plan,
  drain,
  undrain,
  removeNode,
  set,
  upgrade,
  recover
]

function options(settings: readonly Setting[], flags: readonly Setting[]): OptionSpec {
  return { settings, flags, fileSettings: CONFIG_FILE_SETTINGS }
}
