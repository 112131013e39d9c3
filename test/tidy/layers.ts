/** Each entry may import the entries of earlier rows. */
export type Order = readonly (readonly string[])[]

/** The folders of src. docs/contributing/architecture.md has the same list. */
export const FOLDERS: Order = [
  ['base'],
  ['client'],
  ['core', 'layers'],
  ['interfaces'],
  ['node'],
  ['cli', 'testing']
]

/**
 * The order within a folder. Its own files come last and may import each other, except for those
 * that are listed.
 */
export const SUBFOLDERS: Readonly<Record<string, Order>> = {
  base: [['platform'], ['protocol'], ['transport']],
  client: [
    ['routing'],
    ['operations'],
    ['auth', 'redis'],
    ['connectors'],
    ['api'],
    ['codecs'],
    ['calls'],
    ['keys', 'locks', 'watches'],
    ['transactions'],
    ['browser']
  ],
  'client/routing': [['calls'], ['leader-cache.ts'], ['links', 'window']],
  core: [
    ['auth', 'raft'],
    ['state'],
    ['storage'],
    ['replication'],
    ['two-phase-commit'],
    ['migration', 'placement'],
    ['runtime'],
    ['mesh'],
    ['integrity'],
    ['local-replicas'],
    ['recovery', 'server']
  ],
  'core/state': [
    ['rows'],
    ['cluster-map', 'log', 'redis'],
    ['keys'],
    ['history', 'locks', 'sessions'],
    ['two-phase-commit'],
    ['backup', 'retired'],
    ['commands'],
    ['saved-state']
  ],
  'core/storage': [
    ['errors.ts', 'layout', 'structures'],
    ['disk'],
    ['leveldb', 'log'],
    ['compaction', 'values'],
    ['cache'],
    ['index']
  ],
  'core/storage/leveldb': [['formats'], ['database'], ['repair'], ['verification']],
  'core/replication': [
    ['replies.ts', 'stored-states.ts'],
    ['time'],
    ['partition'],
    ['ports.ts'],
    ['locks', 'two-phase-commit'],
    ['writes'],
    ['reads'],
    ['replica.ts'],
    ['follower-reads.ts', 'log', 'watches'],
    ['node-replicas.ts'],
    ['backup', 'maintenance', 'multi-key-reads'],
    ['snapshots'],
    ['space'],
    ['sweeping']
  ],
  'core/placement': [
    ['cluster-health.ts', 'consistent-hashing'],
    ['logs.ts', 'sets'],
    ['sizes'],
    ['target.ts'],
    ['log-changes', 'moves'],
    ['status']
  ],
  'core/mesh': [['identity', 'links'], ['membership'], ['time']],
  'core/server': [
    ['balancing', 'recording', 'shares'],
    ['access', 'health'],
    ['requests'],
    ['peers'],
    ['node.ts'],
    ['metrics']
  ],
  layers: [
    ['aedes', 'cbor', 'files', 'moments', 'queue', 'tables', 'tokens'],
    ['backup-files'],
    ['loading', 'sealed-cluster'],
    ['archive', 'backup', 'copy', 'react', 'standby']
  ],
  interfaces: [['inspection', 'queues', 'redis'], ['backend'], ['http'], ['s3'], ['console']],
  testing: [['simulation']]
}

/** The folders of test whose programs each other folder checks or runs. */
export const SUITE_IMPORTS: Readonly<Record<string, readonly string[]>> = {
  mutants: ['simulation'],
  processes: ['docs', 'real-size', 'torture'],
  'real-size': ['torture'],
  simulation: ['tidy'],
  tidy: ['docs', 'mutants'],
  unit: ['compatibility']
}

/** These layers are synchronous and import only each other and the interfaces of `platform`. */
export const PURE_LAYERS: ReadonlySet<string> = new Set([
  'base/protocol',
  'core/raft',
  'core/state'
])

/** Pure files in other folders. */
export const PURE_FILES: ReadonlySet<string> = new Set([
  ...['balancing', 'hash-ring', 'layout', 'planner', 'spares'].map(
    (name) => `src/core/placement/consistent-hashing/${name}.ts`
  ),
  ...['domain-tree', 'set-decomposition', 'set-dissolution', 'set-matching', 'set-planner'].map(
    (name) => `src/core/placement/sets/${name}.ts`
  ),
  'src/client/routing/request-router.ts'
])

/** The files that the package exports, runs as a process, or substitutes in the browser build. */
export const ENTRIES: readonly string[] = [
  'src/client/index.ts',
  ...['byte-string', 'libp2p', 'msgpack-writer', 'omissions', 'tracing'].map(
    (name) => `src/client/browser/${name}.ts`
  ),
  'src/layers/cbor/index.ts',
  'src/layers/copy/index.ts',
  'src/layers/files/index.ts',
  'src/layers/aedes/index.ts',
  'src/layers/queue/index.ts',
  'src/layers/react/index.ts',
  'src/node/index.ts',
  'src/layers/tables/index.ts',
  'src/layers/tokens/index.ts',
  'src/testing/index.ts',
  'src/cli/main.ts',
  'src/interfaces/console/main.tsx',
  'src/interfaces/redis/long-calls/thread-main.ts',
  'src/cli/run-bundle.ts',
  'src/cli/keys/lock-watchdog.ts',
  'src/cli/node/dev-member.ts'
]

/**
 * Where adapters may be. An adapter uses Node.js modules, packages that do I/O, or the real clock.
 * Only COMPOSERS and other adapters import one, so that all other code runs in the simulator.
 */
export const ADAPTER_PATHS: readonly RegExp[] = [
  /^src\/(base\/platform|core\/(storage|migration\/stores)|interfaces\/(console|http|s3)|cli)\//,
  /^src\/interfaces\/redis\/server\/(listener|socket-input)\.ts$/,
  /^src\/interfaces\/redis\/long-calls\/(threads|thread-main|thread-script)\.ts$/,
  /^src\/layers\/tokens\//,
  /^src\/base\/transport\/(?!(transport|traffic|errors)\.ts$)/
]

/** The files that build a node or a client from adapters. */
export const COMPOSERS: readonly RegExp[] = [
  /^src\/node\/(?!features\.ts$)/,
  /^src\/(client\/connect|client\/connectors\/(libp2p|websocket)|interfaces\/backend\/client)\.ts$/,
  /^src\/layers\/tokens\/index\.ts$/,
  /^src\/testing\/simulate\.ts$/,
  /^src\/cli\//
]

/** The files that may import each package. No file of src may import an unlisted package. */
export const PACKAGE_IMPORTERS: readonly (readonly [name: RegExp, importers: RegExp])[] = [
  [/^crc-32\/crc32c\.js$/, /^src\/(core\/storage|interfaces\/s3)\//],
  [/^@rgrove\/parse-xml$/, /^src\/interfaces\/s3\/xml\.ts$/],
  [/^jose(\/.*)?$/, /^src\/(layers\/tokens\/|node\/verify-token\.ts$)/],
  [/^croner$/, /^src\/layers\/queue\/cron-times\.ts$/],
  [/^cborg$/, /^src\/layers\/cbor\//],
  [/^mrmime$/, /^src\/layers\/files\/arguments\.ts$/],
  [/^classic-level$/, /^src\/core\/storage\/leveldb\/database\/(addon|pages)\.ts$/],
  [/^snappyjs$/, /^src\/core\/storage\//],
  [/^(libp2p|@libp2p\/.*|@chainsafe\/libp2p-.*|@multiformats\/.*)$/, /^src\/base\/transport\//],
  [/^@prometheus-io\/client$/, /^src\/interfaces\/http\/process-metrics\.ts$/],
  [/^ws$/, /^src\/interfaces\/http\//],
  [/^typebox\/schema$/, /^src\/interfaces\/http\/json-body\.ts$/],
  [/^pino$/, /^src\/(base\/platform|cli)\//],
  [/^@noble\/hashes\/legacy\.js$/, /^src\/interfaces\/redis\/scripting\/sha1\.ts$/],
  [/^@noble\/hashes\/sha2\.js$/, /^src\/base\/protocol\/commit\/version-7-digest\.ts$/],
  [/^preact(\/hooks)?$/, /^src\/interfaces\/console\//],
  [/^react$/, /^src\/layers\/react\//],
  [/^qlobber$/, /^src\/layers\/aedes\//],
  [/^@(aws-sdk|smithy)\//, /^src\/cli\/backup\/archive\/(aws|s3)-/],
  [/^commander$/, /^src\/cli\//],
  [/^csv-parse(\/sync)?$/, /^src\/cli\/transfer\//],
  [/^msgpackr(\/pack)?$/, /^src\/(base\/(protocol|transport)|client)\//],
  [/^xxhash-wasm$/, /^src\/base\/protocol\/keys\/partitioning\.ts$/],
  [/^tinyqueue$/, /^src\/testing\/simulation\//]
]

/** Modules without I/O: importing one does not make a file an adapter. */
export const PURE_MODULES: ReadonlySet<string> = new Set([
  '@noble/hashes/legacy.js',
  '@noble/hashes/sha2.js',
  'croner',
  'cborg',
  'mrmime',
  'msgpackr',
  'msgpackr/pack',
  'qlobber',
  'react',
  'xxhash-wasm',
  'tinyqueue',
  'typebox/schema',
  'node:diagnostics_channel',
  'node:stream',
  'node:zlib'
])

/** Pure files that may `await`, because WebAssembly and addons load asynchronously at startup. */
export const ASYNC_LOADERS: ReadonlySet<string> = new Set([
  'src/base/platform/crc32.ts',
  'src/base/protocol/keys/partitioning.ts'
])

/** These files use only deterministic functions of Node.js modules, so they are not adapters. */
export const DETERMINISTIC_FILES: ReadonlySet<string> = new Set([
  'src/base/platform/crc32.ts',
  'src/layers/aedes/api.ts',
  'src/layers/aedes/emitter.ts',
  'src/layers/aedes/persistence.ts',
  'src/client/auth/cryptography.ts',
  'src/client/operations/callback-context.ts',
  'src/layers/files/chunks.ts'
])

/**
 * The folders of each tool that moves data. Only the tool itself and the list of commands import
 * them. The commands `backup` and `restore` also serve archives.
 */
export const TOOLS: readonly (readonly string[])[] = [
  ['cli/backup', 'layers/backup', 'layers/archive'],
  ['cli/copy', 'layers/copy'],
  ['cli/standby', 'layers/standby'],
  ['cli/transfer']
]
