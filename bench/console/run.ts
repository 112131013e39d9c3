import { readdirSync, readFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { checkTopology } from '../../cluster/local/topology.ts'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import {
  type ClusterStatus,
  FIRST_ROWS_MS,
  type KeyListing
} from '../../src/base/protocol/inspection/api.ts'
import { NODES_FLAG, PARTITIONS_FLAG, readNumberFlags } from '../rig/flags.ts'
import { startKeyMesh } from '../rig/keymesh.ts'
import { markdown } from '../rig/markdown.ts'
import { FOLDERS, fillCluster, keyOf } from './data.ts'

// `npm run bench -- console`: times the calls of each view of the console, and measures the CPU
// time of open pages. Needs Linux.

const flags = readNumberFlags('console', {
  nodes: NODES_FLAG,
  partitions: PARTITIONS_FLAG,
  keys: { default: 100_000, about: `keys, in ${FOLDERS.length} folders` },
  locks: { default: 10_000, min: 0, about: 'held locks' },
  pages: { default: 10, min: 0, about: 'open pages' },
  seconds: { default: 10, min: 0, about: 'length of each CPU measurement; 0 skips them' },
  rounds: { default: 1, about: 'CPU measurements, of which the median counts' }
})

type Options = typeof flags

/** The percentage of a core that each node uses. */
type Shares = readonly number[]

const REPEATS = 5
const SETTLE_MS = 2_000
const OVERVIEW = 'stats,load,history,events'
const ALL_VIEWS = [
  OVERVIEW,
  'changes&prefix=user:',
  'locks,lock,transactions&key=lock:0',
  'stats,plan,slow,events'
]

function viewsOf({ nodes, settings }: ClusterStatus): Record<string, readonly string[]> {
  const change = nodes.length > settings.replicas ? `drain=${nodes[0]?.id}` : 'add=1'
  return {
    overview: ['whoami', 'cluster', ...OVERVIEW.split(',').map((name) => `cluster/${name}`)],
    [`keys: ${FOLDERS.length} folders`]: ['kv?delimiter=:/'],
    'keys: 100 keys of a folder': ['kv?delimiter=:/&prefix=user:'],
    'keys: 100 small folders': ['kv?delimiter=:/&prefix=cart:&start=cart:5'],
    'keys: one value': [`kv/${keyOf(0)}`, `cluster/locate?key=${keyOf(0)}`],
    'locks and transactions': ['locks', 'locks?key=lock:0', 'transactions'],
    cluster: ['cluster', 'cluster/stats', 'cluster/plan', 'cluster/slow', 'cluster/events'],
    'cluster: plan of a change': [`cluster/plan?${change}`],
    query: ['../openapi.json']
  }
}

async function get<T>({ urls }: ProcessCluster, path: string): Promise<T> {
  const response = await fetch(`${urls[0]}/v1/${path}`)
  const text = await response.text()
  const isIncomplete = /"unreachable":\["|"missingPartitions":[1-9]/.test(text)
  if (!response.ok || (isIncomplete && !path.includes('partialAfter'))) {
    throw new Error(`${path} failed or is incomplete: ${text.slice(0, 300)}`)
  }
  return JSON.parse(text)
}

/**
 * Makes the calls as the console does. Returns the ms until the view has content, and all of it.
 */
async function loadView(
  cluster: ProcessCluster,
  paths: readonly string[]
): Promise<[number, number]> {
  const startedAt = performance.now()
  const early = (path: string) =>
    path.includes('delimiter') ? `${path}&partialAfter=${FIRST_ROWS_MS}` : path
  const answers = await Promise.all(
    paths.map((path) => get<Partial<KeyListing>>(cluster, early(path)))
  )
  const firstMs = performance.now() - startedAt
  for (const [i, path] of paths.entries())
    if (answers[i]?.missingPartitions) await get(cluster, path)
  return [firstMs, performance.now() - startedAt]
}

async function timeView(cluster: ProcessCluster, paths: readonly string[]): Promise<string[]> {
  const first = await loadView(cluster, paths)
  const later: number[] = []
  for (let i = 0; i < REPEATS; i++) later.push((await loadView(cluster, paths))[1])
  later.sort((a, b) => a - b)
  return [...first, later[REPEATS >> 1] ?? 0, Math.max(...later)].map((ms) => `${ms.toFixed(0)} ms`)
}

/** The scheduler counts nanoseconds. `cpuMicros` has steps of 10 ms, which is too coarse here. */
function cpuMs(pid: number): number {
  const nanosOf = (thread: string) =>
    Number.parseInt(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8'), 10)
  return readdirSync(`/proc/${pid}/task`).reduce((sum, thread) => sum + nanosOf(thread), 0) / 1e6
}

/** The pages are spread over `views`. */
async function measureCpu(
  { nodes, urls }: ProcessCluster,
  views: readonly string[],
  { pages, seconds }: Options
): Promise<Shares> {
  const readers = await Promise.all(
    Array.from({ length: views.length === 0 ? 0 : pages }, async (_, i) => {
      const { body, ok } = await fetch(
        `${urls[0]}/v1/live?topics=whoami,cluster,${views[i % views.length]}`
      )
      if (!ok || body === null) throw new Error('the node refused a live stream')
      return body.getReader()
    })
  )
  const reading = readers.map(async (reader) => {
    for (let isDone = false; !isDone;) isDone = (await reader.read()).done
  })
  await delay(SETTLE_MS)
  const before = nodes.map(({ pid }) => cpuMs(pid))
  const ms = 1_000 * seconds
  await delay(ms)
  const shares = nodes.map(({ pid }, i) => (100 * (cpuMs(pid) - (before[i] ?? 0))) / ms)
  await Promise.all([...readers.map((reader) => reader.cancel()), ...reading])
  return shares
}

/**
 * Each round compares its windows with pages to the windows without pages before and after them.
 * One full garbage collection in a window outweighs the pages, so the rounds can differ a lot.
 */
async function printCost(cluster: ProcessCluster, options: Options): Promise<void> {
  const rounds: Shares[][] = []
  let before = await measureCpu(cluster, [], options)
  while (rounds.length < options.rounds) {
    const overview = await measureCpu(cluster, [OVERVIEW], options)
    const all = await measureCpu(cluster, ALL_VIEWS, options)
    const after = await measureCpu(cluster, [], options)
    const idle = before.map((share, i) => (share + (after[i] ?? 0)) / 2)
    const added = (shares: Shares) => shares.map((share, i) => share - (idle[i] ?? 0))
    rounds.push([idle, added(overview), added(all)])
    before = after
  }
  const added = `added by ${options.pages} pages of`
  const rows = ['idle', `${added} the overview`, `${added} all views`].map((name, row) => {
    const shares = rounds.map((round) => round[row] ?? [])
    const own = shares.map(([share = 0]) => share)
    const others = shares.map(([, ...rest]) =>
      rest.reduce((sum, one) => sum + one / rest.length, 0)
    )
    return [name, percentOf(own), percentOf(others)]
  })
  console.log(markdown(['share of a core', 'the node of the pages', 'each other node'], rows))
}

/** The median of the rounds, followed by all of them. */
function percentOf(rounds: readonly number[]): string {
  const median = rounds.toSorted((a, b) => a - b)[rounds.length >> 1] ?? 0
  const all = rounds.length > 1 ? ` (${rounds.map((share) => share.toFixed(1)).join(', ')})` : ''
  return `${median.toFixed(2)} %${all}`
}

async function run(sandbox: Sandbox, options: Options): Promise<number> {
  const { nodes, partitions, keys, locks } = options
  checkTopology({ nodes, partitions })
  const report = (step: string) =>
    console.error(`${(performance.now() / 1_000).toFixed(0)} s: ${step}`)
  const cluster = await startKeyMesh(sandbox, nodes, partitions)
  report('the cluster has started')
  await fillCluster(cluster, options)
  report('the keys and locks are written')
  await delay(SETTLE_MS)
  console.log(`${nodes} nodes, ${partitions} partitions, ${keys} keys, ${locks} locks\n`)
  const rows: string[][] = []
  for (const [view, paths] of Object.entries(viewsOf(await get(cluster, 'cluster')))) {
    rows.push([view, ...(await timeView(cluster, paths))])
  }
  console.log(markdown(['view', 'first answer', 'complete', 'then: median', 'slowest'], rows))
  const { folders } = await get<KeyListing>(cluster, 'kv?delimiter=:/')
  const errors = folders.map((folder) => Math.abs((folder.keys * FOLDERS.length) / keys - 1))
  console.log(`\nFolder counts are off by at most ${(100 * Math.max(...errors)).toFixed(0)} %.\n`)
  if (options.seconds > 0) await printCost(cluster, options)
  return 0
}

await runInSandbox((sandbox) => run(sandbox, flags), flags.dir)
