import { existsSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { parseChoices, parseFlags, UserError } from '../../cluster/arguments.ts'
import { resolveCommit } from '../compare/build.ts'
import { CALLS_MAX } from '../compare/options.ts'
import { count, parseNumber, secondsFlag } from '../rig/flags.ts'
import type { Endpoints } from './endpoints.ts'
import {
  APIS,
  type Api,
  DEFAULT_LOADS,
  type GrowthLoad,
  KEYS_PER_CALLER_MIN,
  LOADS,
  needsPlainConnections
} from './workload.ts'

/** A cluster to start on this machine. */
export interface ClusterSpec {
  readonly nodes: number
  /** Undefined for the current build. */
  readonly commit: string | undefined
  /** Each as `NAME=VALUE`. */
  readonly settings: readonly string[]
  /** Names a cluster of `--also` in the results. */
  readonly variant?: string
}

export type Mode =
  | { readonly type: 'emulated'; readonly clusters: readonly ClusterSpec[] }
  | { readonly type: 'check'; readonly cluster: ClusterSpec }
  | { readonly type: 'external'; readonly endpoints: Endpoints }

/** `inFlight`, `keys` and `warmCalls` are per node. */
export interface Options {
  readonly mode: Mode
  readonly apis: readonly Api[]
  readonly loads: readonly GrowthLoad[]
  readonly inFlight: number
  readonly keys: number
  readonly warmCalls: number
  readonly rounds: number
  readonly seconds: number
  readonly slowdown: number
  readonly partitions: number
  readonly commit: string | undefined
  readonly directory: string | undefined
  readonly json: string | undefined
}

/** Calls per node that keep a cluster busy without overloading it. */
export const IN_FLIGHT = 128

export const HELP = `npm run bench -- growth [options]
  --only client,http       the client library, autocannon or both
  --loads LIST             any of ${LOADS.join(', ')}
                           (default: all but scan)
  --in-flight ${IN_FLIGHT}          concurrent calls per node
  --keys 5000              keys per node
  --warm-calls 24000       warm-up calls of txn per node; other loads get a third,
                           and those with busy keys a thirtieth
  --rounds 3               measurements of each load
  --seconds 4              length of each of them, in real time
  --commit COMMIT          use the nodes and the client of another commit
  --json FILE              also write every measurement to FILE, after each round
On emulated machines:
  --nodes 3,4,5,6,9        cluster sizes; rates are compared with the first
  --slowdown 10            how many times slower than this machine they run
  --partitions 64          partitions of each cluster
  --set NAME=VALUE         a setting of \`keymesh cluster set\`, or the weight of one node;
                           may be repeated
  --also SIZES:NAME=VALUE  further clusters with their own settings and commit, such as
                           3,6:logs=6:commit=HEAD~1; may be repeated
  --check                  compare one size (default: 1) with real nodes that have a core each
  --dir DIR                parent of the data directories (default: the temporary directory)
On a running cluster:
  --seeds LIST             addresses for the client
  --urls LIST              the HTTP URL of every node
  --cluster-key-file FILE  the cluster key
  --token-file FILE        a user's token, for the client and HTTP
  --http-token-file FILE   the HTTP token`

const TEXT = { type: 'string' } as const
const LOCAL_FLAGS = {
  nodes: TEXT,
  slowdown: TEXT,
  partitions: TEXT,
  set: { type: 'string', multiple: true },
  also: { type: 'string', multiple: true },
  check: { type: 'boolean' },
  dir: TEXT
} as const
const EXTERNAL_FLAGS = {
  seeds: TEXT,
  urls: TEXT,
  'cluster-key-file': TEXT,
  'token-file': TEXT,
  'http-token-file': TEXT
} as const
const FLAGS = {
  ...LOCAL_FLAGS,
  ...EXTERNAL_FLAGS,
  only: { type: 'string', default: APIS.join() },
  loads: { type: 'string', default: DEFAULT_LOADS.join() },
  'in-flight': { type: 'string', default: String(IN_FLIGHT) },
  keys: { type: 'string', default: '5000' },
  'warm-calls': { type: 'string', default: '24000' },
  rounds: { type: 'string', default: '3' },
  seconds: TEXT,
  commit: TEXT,
  json: TEXT
} as const

type Values = ReturnType<typeof parseFlags<typeof FLAGS>>

/** Returns undefined for `--help`. */
export function parseOptions(args: readonly string[]): Options | undefined {
  if (args.includes('--help')) return undefined
  const values = parseFlags(args, FLAGS, HELP)
  const commit = parseCommit(values.commit)
  const options: Options = {
    mode:
      values.seeds === undefined ? localMode(values, commit) : externalMode(values.seeds, values),
    apis: parseChoices('only', values.only, APIS),
    loads: parseChoices('loads', values.loads, LOADS),
    inFlight: count('in-flight', values['in-flight'], 4_096),
    keys: count('keys', values.keys, 1_000_000),
    warmCalls: count('warm-calls', values['warm-calls'], CALLS_MAX),
    rounds: count('rounds', values.rounds, 100),
    seconds: parseNumber('seconds', secondsFlag(4), values.seconds),
    slowdown: count('slowdown', values.slowdown ?? '10', 100),
    partitions: count('partitions', values.partitions ?? '64', 4_096),
    commit,
    directory: values.dir,
    json: values.json
  }
  if (options.loads.includes('scan') && options.apis.includes('http'))
    throw new UserError('--loads scan needs --only client')
  checkCombination(options)
  return options
}

function localMode(values: Values, commit: string | undefined): Mode {
  const misplaced = Object.keys(EXTERNAL_FLAGS).find((flag) => flag in values)
  if (misplaced !== undefined) throw new UserError(`--${misplaced} needs --seeds`)
  const list = values.nodes ?? (values.check ? '1' : '3,4,5,6,9')
  const settings = (values.set ?? []).map(parseSetting)
  const clusters = parseSizes('nodes', list).map((nodes) => ({ nodes, commit, settings }))
  const further = (values.also ?? []).flatMap(parseVariant)
  if (hasDuplicates(further.map(({ nodes, variant }) => `${nodes} ${variant}`)))
    throw new UserError('--also repeats a cluster')
  if (!values.check) return { type: 'emulated', clusters: [...clusters, ...further] }
  if (further.length > 0) throw new UserError('--also cannot be used with --check')
  const [cluster] = clusters
  const cores = availableParallelism()
  if (cluster && clusters.length === 1 && cluster.nodes < cores) return { type: 'check', cluster }
  throw new UserError(`--check needs one size below the number of cores (${cores}), not ${list}`)
}

function parseSizes(flag: string, list: string): number[] {
  const sizes = list.split(',').map((size) => count(flag, size, 100))
  if (hasDuplicates(sizes)) throw new UserError(`--${flag}: ${list} repeats a size`)
  return sizes
}

function parseVariant(text: string): ClusterSpec[] {
  const [sizes = '', ...changes] = text.split(':')
  if (changes.length === 0 || !changes.every(isSetting))
    throw new UserError(`--also: SIZES:NAME=VALUE, not ${text}`)
  const { commits = [], settings = [] } = Object.groupBy(changes, (change) =>
    change.startsWith('commit=') ? 'commits' : 'settings'
  )
  if (commits.length > 1) throw new UserError(`--also: ${text} names more than one commit`)
  const commit = parseCommit(commits[0]?.split('=')[1])
  const variant = [...(commit === undefined ? [] : [`commit ${commit}`]), ...settings].join(', ')
  return parseSizes('also', sizes).map((nodes) => ({ nodes, commit, settings, variant }))
}

const hasDuplicates = (items: readonly unknown[]): boolean => new Set(items).size < items.length

const isSetting = (text: string): boolean => /^[^=]+=[^=]+$/.test(text)

function externalMode(seeds: string, values: Values): Mode {
  const misplaced = Object.keys(LOCAL_FLAGS).find((flag) => flag in values)
  if (misplaced !== undefined) throw new UserError(`--${misplaced} cannot be used with --seeds`)
  if (values.urls === undefined) throw new UserError('--seeds needs --urls, to read the metrics')
  const fileOf = (flag: keyof typeof EXTERNAL_FLAGS): string | undefined => {
    const file = values[flag]
    if (file === undefined || existsSync(file)) return file
    throw new UserError(`--${flag}: there is no file ${file}`)
  }
  const endpoints = {
    seeds: seeds.split(','),
    urls: values.urls.split(',').map(parseUrl),
    clusterKeyFile: fileOf('cluster-key-file'),
    tokenFile: fileOf('token-file'),
    httpTokenFile: fileOf('http-token-file')
  }
  if (hasDuplicates(endpoints.urls)) throw new UserError(`--urls: ${values.urls} repeats a node`)
  return { type: 'external', endpoints }
}

function parseUrl(text: string): string {
  if (/^https?:\/\/[^/@]+:\d+\/?$/.test(text)) return text.replace(/\/$/, '')
  throw new UserError(`--urls: http://HOST:PORT or https://HOST:PORT, not ${text}`)
}

function parseSetting(text: string): string {
  if (isSetting(text)) return text
  throw new UserError(`--set: NAME=VALUE, not ${text}`)
}

function parseCommit(revision: string | undefined): string | undefined {
  if (revision === undefined) return undefined
  const hash = resolveCommit(revision)
  if (hash !== undefined) return hash
  throw new UserError(`no commit ${revision} in this clone: check the name, or fetch the history`)
}

function checkCombination({ mode, apis, loads, keys, inFlight }: Options): void {
  const keysMin = KEYS_PER_CALLER_MIN * inFlight
  if (keys < keysMin) {
    throw new UserError(`--keys: ${inFlight} calls in flight need at least ${keysMin}, not ${keys}`)
  }
  const urls = mode.type === 'external' && apis.includes('http') ? mode.endpoints.urls : []
  const plain = loads.filter(needsPlainConnections).join(', ')
  if (plain !== '' && urls.some((url) => url.startsWith('https:'))) {
    throw new UserError(`${plain} cannot run over HTTPS: change --loads, or use --only client`)
  }
}
