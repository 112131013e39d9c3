/**
 * A folder of src may import the folders of earlier rows. docs/architecture.md has the same list.
 */
export const LAYERS: readonly (readonly string[])[] = [
  ['platform'],
  ['protocol'],
  ['raft', 'tls', 'transport'],
  ['state'],
  ['routing', 'storage'],
  ['operations', 'replication', 'two-phase-commit'],
  ['auth'],
  ['redis'],
  ['client', 'placement'],
  ['inspection'],
  ['files'],
  ['aedes', 'http', 'tables'],
  ['backup', 's3'],
  ['server'],
  ['cli', 'node', 'simulation'],
  ['testing'],
  ['console']
]

/** These folders are synchronous and import only each other and the interfaces of `platform`. */
export const PURE_LAYERS: ReadonlySet<string> = new Set(['protocol', 'raft', 'state'])

/** Pure files in other folders. */
export const PURE_FILES: ReadonlySet<string> = new Set([
  'src/placement/balancing.ts',
  'src/placement/hash-ring.ts',
  'src/placement/planner.ts',
  'src/routing/request-router.ts',
  'src/two-phase-commit/coordinator.ts'
])

/** The files that the package exports or runs as a process. */
export const ENTRIES: readonly string[] = [
  'src/client/index.ts',
  'src/files/index.ts',
  'src/aedes/index.ts',
  'src/node/index.ts',
  'src/tables/index.ts',
  'src/testing/index.ts',
  'src/cli/main.ts',
  'src/console/main.tsx',
  'src/cli/run-bundle.ts',
  'src/cli/keys/lock-watchdog.ts',
  'src/cli/node/dev-member.ts'
]

/**
 * Where adapters may be. An adapter uses Node.js modules, packages that do I/O, or the real clock.
 * Only COMPOSERS and other adapters import one, so that all other code runs in the simulator.
 */
export const ADAPTER_PATHS: readonly RegExp[] = [
  /^src\/console\//,
  /^src\/(platform|storage|tls|http|s3|cli)\//,
  /^src\/redis\/server\/(listener|socket-input)\.ts$/,
  /^src\/transport\/(?!(transport|traffic|errors)\.ts$)/
]

/** The files that build a node or a client from adapters. */
export const COMPOSERS: readonly RegExp[] = [
  /^src\/server\/(start-node|start-(files|redis)|access\/open-access|data\/data-directory)\.ts$/,
  /^src\/client\/connect\.ts$/,
  /^src\/testing\/simulate\.ts$/,
  /^src\/cli\//
]

/** The files that may import each package. No file of src may import an unlisted package. */
export const PACKAGE_IMPORTERS: readonly (readonly [name: RegExp, importers: RegExp])[] = [
  [/^crc-32\/crc32c\.js$/, /^src\/(storage|s3)\//],
  [/^@rgrove\/parse-xml$/, /^src\/s3\/xml\.ts$/],
  [/^mrmime$/, /^src\/files\/arguments\.ts$/],
  [/^classic-level$/, /^src\/storage\/level\/(database|pages)\.ts$/],
  [/^snappyjs$/, /^src\/storage\//],
  [
    /^(libp2p|@libp2p\/.*|@chainsafe\/libp2p-.*|@multiformats\/.*)$/,
    /^src\/(transport\/|server\/start-node\.ts$|client\/connect\.ts$)/
  ],
  [/^fastify$/, /^src\/(http\/|server\/start-node\.ts$)/],
  [/^typebox\/schema$/, /^src\/http\/json-body\.ts$/],
  [/^prom-client$/, /^src\/http\/metrics\.ts$/],
  [/^pino$/, /^src\/(platform\/|server\/start-node\.ts$|cli\/)/],
  [/^@noble\/hashes\/legacy\.js$/, /^src\/redis\/scripting\/sha1\.ts$/],
  [/^@noble\/hashes\/sha2\.js$/, /^src\/protocol\/ranges\//],
  [/^preact(\/hooks)?$/, /^src\/console\//],
  [/^qlobber$/, /^src\/aedes\//],
  [/^commander$/, /^src\/cli\//],
  [/^csv-parse(\/sync)?$/, /^src\/cli\/transfer\//],
  [/^msgpackr(\/pack)?$/, /^src\/(protocol|transport|client)\//],
  [/^xxhash-wasm$/, /^src\/protocol\/partitioning\.ts$/],
  [/^tinyqueue$/, /^src\/simulation\//]
]

/** Modules without I/O: importing one does not make a file an adapter. */
export const PURE_MODULES: ReadonlySet<string> = new Set([
  '@noble/hashes/legacy.js',
  '@noble/hashes/sha2.js',
  'mrmime',
  'msgpackr',
  'msgpackr/pack',
  'qlobber',
  'xxhash-wasm',
  'tinyqueue',
  'typebox/schema',
  'node:stream',
  'node:zlib'
])

/** Pure files that may use `await`, because WebAssembly is compiled asynchronously at startup. */
export const ASYNC_LOADERS: ReadonlySet<string> = new Set(['src/protocol/partitioning.ts'])

/** These files use only deterministic functions of Node.js modules, so they are not adapters. */
export const DETERMINISTIC_FILES: ReadonlySet<string> = new Set([
  'src/aedes/api.ts',
  'src/aedes/emitter.ts',
  'src/aedes/persistence.ts',
  'src/auth/cryptography.ts',
  'src/files/chunks.ts'
])
