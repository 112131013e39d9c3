import { ACCESS_COMMANDS, ACCESS_GROUPS } from './access/commands.ts'
import { BACKUP_COMMANDS } from './backup/commands.ts'
import { CLIENT_SETTINGS, CONSISTENCY, JSON_OUTPUT, READ_AT, YES } from './client-settings.ts'
import { CLUSTER_COMMANDS } from './cluster/commands.ts'
import type { CliCommand, ClientCommand, LocalCommand, NodeCommand } from './command-spec.ts'
import { COPY_COMMAND } from './copy/command.ts'
import { FILE_COMMANDS, FILE_GROUPS } from './files/commands.ts'
import { ANY_PREFIX, BASE64URL_OUTPUT, WATCH_COMMANDS } from './keys/watch-commands.ts'
import {
  ALLOW_ORIGIN,
  DATA,
  LISTENER_SETTINGS,
  LOG_LEVEL,
  S3_DOMAIN,
  S3_MASTER_KEY_FILE,
  START_SECTIONS,
  START_SETTINGS,
  WARM_UP
} from './node/start-settings.ts'
import { QUEUE_COMMANDS } from './queues/commands.ts'
import { anyText, count, duration, flag, setting } from './settings.ts'
import { STANDBY_COMMANDS } from './standby/commands.ts'
import { TABLE_COMMANDS } from './tables/commands.ts'
import { TRANSFER_COMMANDS } from './transfer/commands.ts'

const BASE64URL = flag('base64url', 'read keys as unpadded base64url, for binary keys')
const IF_REVISION = count(
  'ifRevision',
  'R',
  'change the key only if it is at revision R (0 means that the key must not exist)'
)
const PREFIX = setting('prefix', 'P', 'delete all keys that begin with P (not atomic)')
const KEY = ['KEY', 'the key, 1 to 4096 bytes'] as const

// Each command imports its implementation when it runs, so that `get` does not load the server.
const start: NodeCommand = {
  kind: 'node',
  name: 'start',
  summary: 'run a node',
  description: `Runs a node until SIGINT or SIGTERM, and prints a line that begins with "ready:"
when it serves requests. A new node needs --bootstrap or --seed. Exits with 1
after a failure that a restart may fix, and with 2 if an operator must act.`,
  settings: START_SETTINGS,
  settingSections: START_SECTIONS,
  examples: [
    'keymesh start --bootstrap  # form a new cluster',
    'keymesh start --data node2 --listen 127.0.0.1:7102 --http off --seed 127.0.0.1:7101'
  ],
  run: async (values, sources) =>
    (await import('./node/start-command.ts')).startCommand(values, sources)
}

const dev: NodeCommand = {
  kind: 'node',
  name: 'dev',
  summary: 'run a local cluster for development',
  description: `Runs a cluster on the loopback interface until Ctrl-C, and prints commands to
try. The data is kept between runs. A new cluster keeps 24 hours of history.`,
  settings: [
    DATA,
    LISTENER_SETTINGS.http,
    {
      ...LISTENER_SETTINGS.redis,
      help: 'Redis address of node 1, or off (default: port 6101 if free)'
    },
    { ...LISTENER_SETTINGS.s3, help: 'S3 address of node 1 (default off)' },
    S3_MASTER_KEY_FILE,
    S3_DOMAIN,
    { ...ALLOW_ORIGIN, help: `${ALLOW_ORIGIN.help} (default loopback)` },
    WARM_UP,
    { ...LOG_LEVEL, help: 'lowest level to log on standard error (default warn)' },
    JSON_OUTPUT
  ],
  flags: [
    count('nodes', 'N', 'number of nodes, 1 to 9 (default: as in the last run, or 1)'),
    setting(
      'listen',
      'HOST:PORT',
      'address of node 1 for nodes and clients (default: port 7101 if free)'
    )
  ],
  examples: [
    'keymesh dev            # one node, with its data in ./keymesh-data',
    'keymesh dev --nodes 3  # keeps serving if you kill a node'
  ],
  run: async (values) => (await import('./node/dev.ts')).dev(values)
}

const recover: LocalCommand = {
  kind: 'local',
  name: 'recover',
  summary: 'rebuild a cluster that has lost its majority',
  description: `Makes a new single-node cluster from the data directories of stopped nodes. Give
one --data for each surviving disk: the last becomes the new node, and the others
are only read. Writes that reached none of them are lost, so use it only if the
missing nodes cannot come back. The old data is kept in DIR/before-recovery-N. If
partitions are missing or damaged, it changes nothing and exits with 1, unless
you pass --accept-data-loss.`,
  settings: [{ ...DATA, kind: 'texts', help: `${DATA.help}; repeatable` }, JSON_OUTPUT],
  flags: [
    flag('dryRun', 'print the report without changing anything'),
    flag('acceptDataLoss', 'recover even if some partitions are missing or damaged'),
    flag('restoredImages', 'only give the cluster a new id, after all disks were restored'),
    setting('clusterId', 'ID', 'the id that --restored-images printed for the first node'),
    setting('keepCluster', 'ID', 'only let the node of an accidental second cluster start again')
  ],
  examples: [
    'keymesh recover --data /var/lib/keymesh --dry-run  # show which disks are needed',
    'keymesh recover --data ./node2 --data ./node3 --data /var/lib/keymesh'
  ],
  run: async (values) => (await import('./node/recover.ts')).recover(values)
}

const PROBED_SETTINGS = ['http', 'tlsCert', 'tlsClientCa', 'monitor']

const probe: LocalCommand = {
  kind: 'local',
  name: 'probe',
  summary: 'check that the node on this machine is live',
  description: 'Exits with 1 unless the node with these settings is live.',
  settings: [...START_SETTINGS.filter(({ name }) => PROBED_SETTINGS.includes(name)), JSON_OUTPUT],
  flags: [flag('ready', 'check readiness instead')],
  examples: ['keymesh probe --ready'],
  run: async (values) => (await import('./node/probe.ts')).probe(values)
}

const get: ClientCommand = {
  name: 'get',
  args: [KEY],
  summary: 'print the value of a key',
  description: 'Prints the value byte for byte. Exits with 1 if the key does not exist.',
  settings: [...CLIENT_SETTINGS, CONSISTENCY],
  flags: [READ_AT, BASE64URL],
  examples: [
    'keymesh get user:1',
    'keymesh get user:1 --json  # with its revision and remaining TTL',
    'keymesh get user:1 --at 10m  # as it was ten minutes ago'
  ],
  run: async (invocation) => (await import('./keys/get-put-delete.ts')).get(invocation)
}

const put: ClientCommand = {
  name: 'put',
  args: [KEY, ['VALUE', 'the value, up to 1 MiB; - reads standard input']],
  summary: 'write a value',
  description: 'Writes a value and prints its revision. Exits with 1 if a condition fails.',
  flags: [
    duration('ttl', 'expire the key after TIME (default: never)'),
    flag('keepTtl', 'keep the expiry time of the key'),
    IF_REVISION,
    flag('ifAbsent', 'write only if the key does not exist'),
    BASE64URL
  ],
  examples: [
    'keymesh put user:1 Ada',
    'keymesh put logo - < logo.png',
    'keymesh put job mine --if-absent --ttl 10s',
    'keymesh put -- -key -value  # arguments that begin with - go after --'
  ],
  run: async (invocation) => (await import('./keys/get-put-delete.ts')).put(invocation)
}

const remove: ClientCommand = {
  name: 'delete',
  args: [['[KEY]', KEY[1]]],
  summary: 'delete a key, or all keys with a prefix',
  description: `Deletes KEY, or all keys with a prefix. On a terminal, it asks before it deletes
by prefix, except with --json or any redirection. Exits with 1 if nothing was
deleted.`,
  flags: [PREFIX, IF_REVISION, YES, BASE64URL],
  examples: [
    'keymesh delete user:1',
    'keymesh delete user:1 --if-revision 17',
    'keymesh delete --prefix user:'
  ],
  run: async (invocation) => (await import('./keys/get-put-delete.ts')).remove(invocation)
}

const scan: ClientCommand = {
  name: 'scan',
  summary: 'list keys and values in byte order',
  description: `Prints one line per key in byte order: the key, a tab and the value. Text with
control characters is quoted, and binary data is shown by its length; --json
prints both exactly. A key from packTuple is shown as its parts, as in
invoice:["ada", 1001]; in a pipe, it stays quoted if it is valid UTF-8.
Without --at, a scan is not a snapshot.`,
  settings: [...CLIENT_SETTINGS, CONSISTENCY],
  flags: [
    ANY_PREFIX,
    anyText('start', 'KEY', 'lower bound of the range (inclusive)'),
    setting('end', 'KEY', 'upper bound of the range (exclusive)'),
    count('limit', 'N', 'print at most N entries'),
    flag('keysOnly', 'omit the values'),
    flag('count', 'print only the number of keys'),
    flag('reverse', 'list in descending order'),
    READ_AT,
    BASE64URL_OUTPUT
  ],
  examples: [
    'keymesh scan --prefix user: --limit 10',
    'keymesh scan --start 2026-01 --end 2026-02 --keys-only',
    'keymesh scan --reverse --limit 1 --json  # the last key'
  ],
  run: async (invocation) => (await import('./keys/scan.ts')).scan(invocation)
}

const txn: ClientCommand = {
  name: 'txn',
  args: [['[FILE]', 'file with the transaction (default: standard input)']],
  summary: 'read and write several keys atomically',
  description: `Runs a transaction atomically. Each line is a condition, an operation or else:

  if KEY revision R          KEY is at revision R (0: absent)
  if KEY exists              KEY exists
  if KEY absent              KEY does not exist
  if KEY = VALUE             KEY has this value
  if KEY lock TOKEN          the lock of KEY is held with this token
  put KEY VALUE              write a value
    [ttl TIME | keep-ttl]    expire the key, or keep its expiry time
  delete KEY                 delete a key
  get KEY                    read a key, including the earlier writes
  increment KEY [BY]         add BY (default 1) to a counter
    [min N] [max N]          fail if the sum is outside these bounds
    [ttl TIME]               expire the counter, if this creates it
  else                       if a condition fails, run the lines below instead

Quote words that contain spaces: "…" supports JSON escapes, and '…' has none. A
comment begins with #. Input that begins with { is read as the JSON body of POST
/v1/txn. Exits with 1 if a condition or a bound fails.`,
  flags: [
    setting(
      'id',
      'ID',
      'do not run a transaction; print the state of the transaction with this ID'
    ),
    flag('base64url', 'read and print keys as unpadded base64url')
  ],
  examples: [
    "printf 'put a 1\\nput b 2' | keymesh txn  # writes both keys or neither",
    "printf 'if seat absent\\nput seat Ada ttl 15m\\nelse\\nget seat' | keymesh txn"
  ],
  run: async (invocation) => (await import('./keys/txn.ts')).txn(invocation)
}

const lock: ClientCommand = {
  name: 'lock',
  args: [KEY, ['[COMMAND...]', 'the command and its arguments, after --']],
  summary: 'run a command while holding a lock',
  description: `Acquires the lock of KEY, runs COMMAND, and releases the lock. COMMAND gets
KEYMESH_LOCK_KEY and KEYMESH_LOCK_TOKEN in its environment, so that it can fence
its writes. Signals are forwarded to COMMAND. If the lock is lost, COMMAND gets
SIGTERM. Exits with the exit code of COMMAND, or with 1 if --wait runs out.`,
  flags: [
    duration('ttl', 'time until the lock expires if keymesh stops renewing it (default 10s)'),
    duration('wait', 'how long to wait for the lock; 0s fails immediately (default: no limit)'),
    flag('shared', 'take a shared lock, which several clients can hold at the same time'),
    count('limit', 'N', 'share the lock among at most N holders'),
    setting('value', 'TEXT', 'store this value under KEY while the lock is held'),
    flag('status', 'run nothing; print who holds the lock, and exit with 1 if it is free'),
    setting('owner', 'TEXT', 'label that other clients see (default: host name and pid)'),
    BASE64URL
  ],
  examples: [
    'keymesh lock backup -- ./backup.sh            # one backup at a time',
    'keymesh lock backup --wait 0s -- ./backup.sh  # skip if a backup is running'
  ],
  run: async (invocation) => (await import('./keys/lock.ts')).lock(invocation)
}

const status: ClientCommand = {
  name: 'status',
  summary: 'show the health of the cluster',
  description: `Asks every node, and reports the cluster as healthy (all replicas are reachable
and current), degraded (a node, disk or link has a problem, or replicas lag or
are missing) or unavailable (a partition has no leader). Exits with 1 if the
cluster is unavailable, and with 3 if no node responds. Also names slow disks,
zones whose loss would stop partitions, and why moves and merges wait.`,
  flags: [
    flag(
      'wait',
      'wait until the cluster is healthy and no logs split or merge; exit with 1 once a ' +
        '--timeout flag runs out'
    ),
    flag('usage', 'also show the busiest users, keys and partitions; needs the admin permission')
  ],
  examples: ['keymesh status', 'keymesh status --json', 'keymesh status --wait --timeout 5m'],
  run: async (invocation) => (await import('./cluster/status.ts')).status(invocation)
}

const redisGet: ClientCommand = {
  name: 'redis get',
  args: [['KEY', 'the key, as Redis clients name it']],
  summary: 'print a Redis key of any type',
  description: `Prints a string byte for byte, and a collection as JSON. Exits with 1 if the key
does not exist.`,
  flags: [
    count('database', 'N', 'the database, 0 to 15 (default 0)'),
    flag('pages', 'print a value of any size; a collection is printed as one line per page'),
    BASE64URL
  ],
  examples: ['keymesh redis get cart:7', 'keymesh redis get jobs --database 1 --pages'],
  run: async (invocation) => (await import('./redis/get.ts')).get(invocation)
}

const redisDatabase: ClientCommand = {
  name: 'redis database',
  args: [['[N]', 'the number of the database, 0 to 15 (default: all)']],
  summary: 'show or choose the placement of Redis databases',
  description: `Shows where Redis databases are placed. A database stays in one partition unless
it is spread before its first write. Exits with 1 if --spread is given for a
database that is already in one partition.`,
  flags: [flag('spread', 'spread the keys of database N over all partitions')],
  examples: [
    'keymesh redis database',
    'keymesh redis database 1 --spread  # for sessions or a cache'
  ],
  run: async (invocation) => (await import('./redis/database.ts')).database(invocation)
}

export const GROUPS: Readonly<Record<string, string>> = {
  cluster: 'inspect and change the cluster',
  standby: 'keep a second cluster, and switch to it',
  ...FILE_GROUPS,
  queue: 'add jobs and handle dead letters',
  table: 'inspect and drop tables',
  ...ACCESS_GROUPS,
  redis: 'inspect Redis databases'
}

/** The main help. */
export const SECTIONS: Readonly<Record<string, readonly string[]>> = {
  'Commands to begin with:': ['dev', 'start', 'status'],
  'Commands for keys:': ['get', 'put', 'delete', 'scan', 'watch', 'txn', 'lock'],
  'Commands for operators:': ['cluster', 'backup', 'restore', 'user', 'role', 'auth'],
  'Commands for history and copies:': ['changes', 'undo', 'standby', 'copy', 'import', 'export'],
  'Commands for features:': ['queue', 'table', 'sql', 'files', 's3', 'redis'],
  'Commands for emergencies and probes:': ['recover', 'probe']
}

/** The help of a group lists its commands in this order. */
export const COMMANDS: readonly CliCommand[] = [
  dev,
  start,
  status,
  get,
  put,
  remove,
  scan,
  ...WATCH_COMMANDS,
  txn,
  lock,
  ...CLUSTER_COMMANDS,
  ...BACKUP_COMMANDS,
  ...STANDBY_COMMANDS,
  COPY_COMMAND,
  ...TRANSFER_COMMANDS,
  ...QUEUE_COMMANDS,
  ...TABLE_COMMANDS,
  ...FILE_COMMANDS,
  ...ACCESS_COMMANDS,
  redisGet,
  redisDatabase,
  probe,
  recover
]
