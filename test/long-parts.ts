import { readdirSync } from 'node:fs'
import { OLDEST_NODE } from '../scripts/download.ts'
import { MUTANTS } from './mutants/all.ts'
import type { Mutant } from './mutants/mutant.ts'
import {
  REAL_SIZE,
  REGROUPING,
  ROLLING_UPDATE,
  SHORT_SEEDS,
  type Step,
  seeds,
  TENANTS,
  vitest
} from './steps.ts'

/** A step of `npm run test:long`. Parts named `GROUP:NAME` can be selected together as `GROUP`. */
export interface Part extends Step {
  /** Prefixes of the paths that the part is about. CI prefers it after a change to one of them. */
  readonly paths: readonly string[]
  /** The Debian packages that it needs. */
  readonly packages?: readonly string[]
  /** Those of conda-forge, for programs that Debian lacks. */
  readonly condaPackages?: readonly string[]
}

interface ProcessFolder extends Pick<Part, 'paths' | 'packages' | 'condaPackages'> {
  /** The number of parts that share the folder's files. */
  readonly shards?: number
  readonly args?: readonly string[]
  /** Whether the part also runs the folder of the same name in test/simulation. */
  readonly hasSimulations?: true
}

/** CI plans this much time for a part on two cores. The runner reports one that takes longer. */
export const PART_MINUTES = 4

const SEEDS_PER_PART = 66
/** Rough averages for a mutant that names a test file, and for one that seeds must find. */
const MUTANT_SECONDS = { byFile: 8, bySeeds: 32 }
/** Leaves room for mutants that take longer than the average. */
const MUTANT_PART_SECONDS = 0.75 * PART_MINUTES * 60

const src = (...folders: string[]): string[] => folders.map((folder) => `src/${folder}/`)
const DATA = src('core/integrity', 'core/local-replicas', 'core/recovery')
const NODE = [...DATA, ...src('core/runtime', 'core/mesh', 'core/server')]
const CLUSTER = [...src('core/raft', 'core/placement'), ...NODE]
const COMMITS = src('core/state', 'core/two-phase-commit', 'client/operations')
const REQUESTS = [...COMMITS, ...NODE, ...src('core/replication', 'client/routing')]
const STORAGE = [...DATA, ...src('core/storage', 'core/migration')]
const FORMATS = [...STORAGE, ...src('base/protocol', 'core/state')]
const BACKUP = src(
  'layers/moments',
  'layers/backup',
  'layers/backup-files',
  'layers/loading',
  'cli/data-files',
  'cli/backup',
  'core/state/backup',
  'core/replication/backup'
)
const REDIS = src(
  'interfaces/redis',
  'client/redis',
  'core/state/redis',
  'core/replication/sweeping'
)
const HISTORY = [
  ...BACKUP,
  ...src('core/state/history', 'client/operations/moments', 'client/operations/changes')
]
const ARCHIVE = [...BACKUP, ...src('layers/archive', 'layers/sealed-cluster')]
const STANDBY = [
  ...HISTORY,
  ...src('layers/standby', 'layers/sealed-cluster', 'cli/standby', 'core/state', 'client/routing')
]
const SIMULATION_SUPPORT = 'test/support/simulation/'
const PACKAGE = ['package.json', 'package-lock.json', 'scripts/', 'bin/']

/** Every folder of test/processes. Each is also about its own files. */
const PROCESS_FOLDERS: Readonly<Record<string, ProcessFolder>> = {
  alerts: {
    paths: [
      ...src('core/server', 'interfaces/http', 'node'),
      'cluster/deploy/alerts.yaml',
      'test/support/alerts/'
    ],
    packages: ['prometheus'],
    hasSimulations: true
  },
  archive: { paths: ARCHIVE, condaPackages: ['seaweedfs'] },
  backup: { paths: BACKUP },
  cli: { paths: src('cli') },
  cluster: { paths: [...CLUSTER, ...REQUESTS], shards: 2 },
  console: {
    paths: [
      ...src('interfaces/console', 'interfaces/inspection', 'layers/react', 'client'),
      'docs/live-pages.md',
      'docs/reference/react.md',
      'scripts/'
    ],
    packages: ['chromium']
  },
  deployment: { paths: [...PACKAGE, 'cluster/deploy/'], packages: ['prometheus'] },
  docs: { paths: ['README.md', 'docs/', 'test/docs/'], packages: ['chromium'] },
  files: {
    paths: src('layers/files', 'interfaces/s3', 'cli/files'),
    packages: ['awscli', 'rclone', 'restic']
  },
  'flow-control': {
    paths: src('base/platform', 'base/transport', 'interfaces/http', 'interfaces/redis/server'),
    shards: 6,
    // Each file loads two cores fully, and limits the latency of other calls.
    args: ['--maxWorkers=1']
  },
  frameworks: {
    paths: [
      ...PACKAGE,
      ...src('client', 'core/auth', 'layers/queue', 'layers/react', 'layers/tables')
    ],
    packages: ['chromium']
  },
  installed: {
    paths: [...PACKAGE, 'README.md', ...src('client/browser', 'client/connectors', 'base/platform')]
  },
  moments: { paths: [...HISTORY, 'test/simulation/history/'] },
  mqtt: { paths: src('layers/aedes') },
  node: { paths: src('node', 'core/auth', 'interfaces/backend', 'interfaces/queues'), shards: 2 },
  'plain-machine': {
    paths: [...PACKAGE, 'README.md', 'cluster/local/'],
    packages: ['debootstrap']
  },
  redis: { paths: REDIS },
  'redis-programs': {
    paths: REDIS,
    packages: ['lua5.1', 'python3-celery', 'python3-redis', 'redis-tools', 'ruby-sidekiq']
  },
  releases: { paths: [...FORMATS, ...src('client', 'cli', 'interfaces/http', 'layers/queue')] },
  standby: { paths: STANDBY, condaPackages: ['seaweedfs'], shards: 2 },
  storage: { paths: STORAGE, shards: 3 },
  systemd: {
    paths: [...PACKAGE, 'cluster/deploy/', 'docs/deployment.md', 'docs/updating-a-cluster.md'],
    packages: ['debootstrap', 'iproute2', 'systemd-container']
  },
  tables: { paths: src('layers/tables', 'cli/tables') },
  tools: { paths: ['bench/', 'cluster/'], condaPackages: ['etcd'] },
  torture: { paths: [...CLUSTER, ...STORAGE, 'test/torture/'] }
}

/** The folders of test/simulation, grouped by subject. `simulation:other` runs all the rest. */
const SIMULATIONS = [
  { name: 'cluster', folders: ['cluster', 'health', 'logs'], paths: CLUSTER },
  { name: 'requests', folders: ['requests', 'fairness'], paths: REQUESTS },
  { name: 'storage', folders: ['storage', 'backup'], paths: [...STORAGE, ...BACKUP] },
  { name: 'archive', folders: ['archive'], paths: ARCHIVE },
  { name: 'history', folders: ['history'], paths: HISTORY },
  { name: 'standby', folders: ['standby'], paths: STANDBY },
  { name: 'redis', folders: ['redis'], paths: REDIS },
  { name: 'tables', folders: ['tables'], paths: src('layers/tables') },
  {
    name: 'layers',
    folders: ['files', 'mqtt', 'recipes'],
    paths: src('layers/files', 'layers/aedes', 'layers/queue', 'interfaces/queues')
  }
]

/** Simulations with so many seeds that two parts of their own each run `count` of them. */
const SEEDED_FILES = [
  { name: 'moves', file: 'cluster/move-seeds.slow.test.ts', count: 150, paths: CLUSTER },
  { name: 'balance', file: 'cluster/balance-seeds.slow.test.ts', count: 50, paths: CLUSTER },
  { name: 'textbook', file: 'testing/textbook.slow.test.ts', count: 250, paths: src('testing') }
]

/** The parts of `npm run test:long`, which run with TEST_LONG=1. */
export function longParts(): Part[] {
  const modules = ['unit', 'scenario', 'contract', 'fuzz']
  const moduleTests = [...modules, 'compatibility'].map((suite) => `test/${suite}/`)
  return [
    { ...vitest('models', ['model']), paths: ['test/model/'] },
    { ...vitest('modules', modules), paths: ['src/', ...moduleTests] },
    ...simulations(),
    ...[1, 2, 3].map(seedPart),
    ...SEEDED_FILES.flatMap(seededParts),
    ...readdirSync(new URL('processes', import.meta.url), { withFileTypes: true })
      .filter((entry) => entry.isDirectory())
      .flatMap(({ name }) => processTests(name)),
    runtimePart(),
    {
      name: 'rolling-update',
      command: ROLLING_UPDATE,
      paths: [...FORMATS, ...src('base/transport'), 'test/torture/updates.ts']
    },
    { name: 'regrouping', command: REGROUPING, paths: [...CLUSTER, ...FORMATS, 'test/torture/'] },
    { name: 'tenants', command: TENANTS, paths: [...CLUSTER, 'test/torture/'] },
    { name: 'real-size', command: REAL_SIZE, paths: [...STORAGE, 'test/real-size/'] },
    ...mutantGroups().map(mutantPart)
  ]
}

export const groupOf = ({ name }: Pick<Part, 'name'>): string => name.replace(/:.*/, '')

function simulations(): Part[] {
  const pathOf = (folder: string): string => `test/simulation/${folder}/`
  const grouped = SIMULATIONS.map(({ name, folders, paths }) => ({
    ...vitest(`simulation:${name}`, ['simulation'], ...folders.map(pathOf)),
    paths: [...paths, ...folders.map(pathOf)]
  }))
  const rest = readdirSync(new URL('simulation', import.meta.url))
    .filter((name) => !SIMULATIONS.some(({ folders }) => folders.includes(name)))
    .filter((name) => !PROCESS_FOLDERS[name]?.hasSimulations)
    .map((name) => `test/simulation/${name}`)
  const paths = [...src('testing', 'client', 'core', 'layers/copy'), SIMULATION_SUPPORT, ...rest]
  return [...grouped, { ...vitest('simulation:other', ['simulation'], ...rest), paths }]
}

function seedPart(shard: number): Part {
  const first = SHORT_SEEDS + 1 + (shard - 1) * SEEDS_PER_PART
  const tests = ['harness', 'faults', 'workloads', 'checkers'].map(
    (name) => `test/simulation/${name}/`
  )
  const support = ['test/support/checkers/', SIMULATION_SUPPORT]
  const paths = [...src('core', 'client', 'testing/simulation'), ...tests, ...support]
  const flags = shard === 1 ? ['--all-probes'] : []
  return { ...seeds(first, SEEDS_PER_PART, ...flags), name: `seeds:${shard}`, paths }
}

function seededParts({ name, file, count, paths }: (typeof SEEDED_FILES)[number]): Part[] {
  const path = `test/simulation/${file}`
  return [0, 1].map((i) => {
    const step = vitest(`${name}:${i + 1}`, ['simulation'], path)
    const range = [`TEST_FIRST_SEED=${1 + i * count}`, `TEST_SEEDS=${count}`]
    return { ...step, command: ['env', ...range, ...step.command], paths: [...paths, path] }
  })
}

function processTests(folder: string): Part[] {
  const entry = PROCESS_FOLDERS[folder]
  if (entry === undefined)
    throw new Error(`test/processes/${folder}/ is in no part; add it to test/long-parts.ts`)
  const suites = entry.hasSimulations ? ['processes', 'simulation'] : ['processes']
  const own = suites.map((suite) => `test/${suite}/${folder}/`)
  const { paths, packages = [], condaPackages = [], shards = 1, args = [] } = entry
  return Array.from({ length: shards }, (_, i) => {
    const name = shards === 1 ? folder : `${folder}:${i + 1}`
    const step = vitest(name, suites, ...own, `--shard=${i + 1}/${shards}`, ...args)
    return { ...step, paths: [...paths, ...own], packages, condaPackages }
  })
}

/** Checks the promises of the README with nodes on the oldest Node.js that is supported. */
function runtimePart(): Part {
  const step = vitest('runtime', ['processes'])
  return {
    ...step,
    command: ['node', 'test/with-node.ts', OLDEST_NODE, ...step.command],
    lengths: ['short'],
    paths: [...PACKAGE, ...src('base/platform', 'base/transport', 'interfaces/http', 'node')]
  }
}

/** Keeps the mutants of neighbouring files together, so that a change concerns few parts. */
function mutantGroups(): Mutant[][] {
  const byFile = Map.groupBy(MUTANTS, ({ edits }) => edits[0]?.file)
  const sorted = [...byFile.keys()].sort().flatMap((file) => byFile.get(file) ?? [])
  let seconds = 0
  const groups = Map.groupBy(sorted, ({ detectedBy }) => {
    seconds += detectedBy === undefined ? MUTANT_SECONDS.bySeeds : MUTANT_SECONDS.byFile
    return Math.floor(seconds / MUTANT_PART_SECONDS)
  })
  return [...groups.values()]
}

function mutantPart(mutants: readonly Mutant[], index: number): Part {
  const ids = mutants.map(({ id }) => id).join()
  const sources = mutants.flatMap(({ edits }) => edits.map(({ file }) => file))
  return {
    name: `mutants:${index + 1}`,
    command: ['npm', 'run', '--silent', 'mutants', '--', '--only', ids],
    printsCounts: true,
    paths: [...sources, ...mutants.flatMap(({ detectedBy }) => detectedBy ?? [])]
  }
}
