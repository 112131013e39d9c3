import { readdirSync, readFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import type { ClusterStatus, KeyListing } from '../../src/protocol/inspection/api.ts'
import { type Cluster, startKeyMesh } from '../rig/keymesh.ts'
import { markdown } from '../rig/markdown.ts'
import { FOLDERS, fillCluster, keyOf } from './data.ts'

// `npm run bench:console -- --nodes 12 --partitions 1024 --keys 3000000`: measures how long the
// calls of each view take, and how much CPU time open pages cost. Needs Linux.

const { values } = parseArgs({
  options: {
    nodes: { type: 'string', default: '3' },
    partitions: { type: 'string', default: '64' },
    keys: { type: 'string', default: '100000' },
    locks: { type: 'string', default: '10000' },
    pages: { type: 'string', default: '10' },
    /** The length of each of the five windows in which CPU time is measured. */
    seconds: { type: 'string', default: '10' }
  }
})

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

async function get<T>({ urls }: Cluster, path: string): Promise<T> {
  const response = await fetch(`${urls[0]}/v1/${path}`)
  const text = await response.text()
  if (!response.ok || /"unreachable":\["|"missingPartitions":[1-9]/.test(text)) {
    throw new Error(`${path} failed or is incomplete: ${text.slice(0, 300)}`)
  }
  return JSON.parse(text)
}

async function timeView(cluster: Cluster, paths: readonly string[]): Promise<string[]> {
  const times: number[] = []
  for (let i = 0; i <= REPEATS; i++) {
    const startedAt = performance.now()
    await Promise.all(paths.map((path) => get(cluster, path)))
    times.push(performance.now() - startedAt)
  }
  const [first = 0, ...later] = times
  later.sort((a, b) => a - b)
  return [first, later[REPEATS >> 1] ?? 0, Math.max(...later)].map((ms) => `${ms.toFixed(0)} ms`)
}

/** The scheduler counts nanoseconds. `cpuMicros` has steps of 10 ms, which is too coarse here. */
function cpuMs(pid: number): number {
  const nanosOf = (thread: string) =>
    Number.parseInt(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8'), 10)
  return readdirSync(`/proc/${pid}/task`).reduce((sum, thread) => sum + nanosOf(thread), 0) / 1e6
}

/** Returns the percentage of a core that each node uses. The pages are spread over `views`. */
async function measureCpu({ nodes, urls }: Cluster, views: readonly string[]): Promise<number[]> {
  const readers = await Promise.all(
    Array.from({ length: views.length === 0 ? 0 : Number(values.pages) }, async (_, i) => {
      const { body, ok } = await fetch(
        `${urls[0]}/v1/live?topics=whoami,cluster,${views[i % views.length]}`
      )
      if (!ok || body === null) throw new Error('the node refused a live stream')
      return body.getReader()
    })
  )
  const reading = readers.map(async (reader) => {
    for (let isDone = false; !isDone; ) isDone = (await reader.read()).done
  })
  await delay(SETTLE_MS)
  const before = nodes.map(({ pid }) => cpuMs(pid))
  const ms = 1_000 * Number(values.seconds)
  await delay(ms)
  const shares = nodes.map(({ pid }, i) => (100 * (cpuMs(pid) - (before[i] ?? 0))) / ms)
  await Promise.all([...readers.map((reader) => reader.cancel()), ...reading])
  return shares
}

/** Each window with pages is compared with the windows without pages before and after it. */
async function printCost(cluster: Cluster): Promise<void> {
  const cells = ([own = 0, ...others]: readonly number[]) =>
    [own, others.reduce((sum, share) => sum + share / others.length, 0)].map(
      (share) => `${share.toFixed(2)} %`
    )
  const rows: string[][] = []
  let before = await measureCpu(cluster, [])
  for (const [name, views] of [
    ['the overview', [OVERVIEW]],
    ['all views', ALL_VIEWS]
  ] as const) {
    const open = await measureCpu(cluster, views)
    const after = await measureCpu(cluster, [])
    const added = open.map((share, i) => share - ((before[i] ?? 0) + (after[i] ?? 0)) / 2)
    rows.push([`added by ${values.pages} pages of ${name}`, ...cells(added)])
    before = after
  }
  const head = ['share of a core', 'the node of the pages', 'each other node']
  console.log(markdown(head, [['idle', ...cells(before)], ...rows]))
}

async function run(sandbox: Sandbox): Promise<number> {
  const { nodes, partitions, keys, locks } = values
  const cluster = await startKeyMesh(sandbox, Number(nodes), Number(partitions))
  await fillCluster(cluster, {
    partitions: Number(partitions),
    keys: Number(keys),
    locks: Number(locks)
  })
  await delay(SETTLE_MS)
  console.log(`${nodes} nodes, ${partitions} partitions, ${keys} keys, ${locks} locks\n`)
  const rows: string[][] = []
  for (const [view, paths] of Object.entries(viewsOf(await get(cluster, 'cluster')))) {
    rows.push([view, ...(await timeView(cluster, paths))])
  }
  console.log(markdown(['view', 'first call', 'then: median', 'slowest'], rows))
  const { folders } = await get<KeyListing>(cluster, 'kv?delimiter=:/')
  const errors = folders.map((folder) =>
    Math.abs((folder.keys * FOLDERS.length) / Number(keys) - 1)
  )
  console.log(`\nFolder counts are off by at most ${(100 * Math.max(...errors)).toFixed(0)} %.\n`)
  if (Number(values.seconds) > 0) await printCost(cluster)
  return 0
}

await runInSandbox(run)
