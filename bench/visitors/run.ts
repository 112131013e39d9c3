import { execFile } from 'node:child_process'
import process from 'node:process'
import { setTimeout as wait } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { connect, type KeyMesh } from 'keymesh'
import { ProcessCluster } from '../../cluster/process-cluster.ts'
import { manageChild, runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { residentBytes } from '../rig/cpu.ts'
import { NODES_FLAG, PARTITIONS_FLAG, readNumberFlags } from '../rig/flags.ts'
import { Generator } from '../rig/generator.ts'
import { atMost, isMet, verdictTable } from '../rig/verdicts.ts'
import type { Greed } from './greedy.ts'
import type { Tabs } from './tabs.ts'

// `npm run bench -- visitors`: a backend works beside its visitors and a user who hoards locks, all
// in one partition. The backend is no admin, and none of its calls may fail.

const TAG = '{board}'
const COUNTER = `shop/${TAG}views`
const TABS = fileURLToPath(new URL('tabs.ts', import.meta.url))
const GREEDY = new URL('greedy.ts', import.meta.url)
const TABS_PER_PROCESS = 500
const ROUND_PAUSE_MS = 100
/** Each node learns of a new user within a few ticks. */
const POLICY_SPREAD_MS = 1_000
const GROWTH_PERCENT_MAX = 25
const MIB = 1024 * 1024

const flags = readNumberFlags('visitors', {
  visits: { default: 50_000, about: 'visitors who write once and never close their client' },
  locks: { default: 25_000, about: 'locks that the greedy user tries to take' },
  nodes: NODES_FLAG,
  partitions: PARTITIONS_FLAG
})

interface Login {
  readonly seeds: readonly string[]
  readonly token: string
}

async function run(sandbox: Sandbox): Promise<number> {
  const { nodes, partitions, locks, visits } = flags
  const args = ['--client-listen', '127.0.0.1:0']
  const cluster = await new ProcessCluster(sandbox, { nodes, partitions, args }).start()
  const shop = await addUser(cluster, 'shop', '--issuer')
  const greedy = await Generator.start<Greed, number>(
    sandbox,
    GREEDY,
    await addUser(cluster, 'greedy')
  )
  const kv = await connect(shop)
  const stop = new AbortController()
  const backend = runBackend(kv, shop, stop.signal)
  const held = await greedy.run({ prefix: `greedy/${TAG}`, locks })
  const { failed, peaks } = await runVisits(sandbox, cluster, shop)
  stop.abort()
  const { rounds, failures } = await backend
  const views = Number((await kv.get(COUNTER)) ?? 0)
  const [early = 0, late = early] = peaks
  const verdicts = [
    atMost(`failures in ${rounds} rounds of the backend`, failures, 0, 'calls'),
    atMost(`failures in ${visits} visits`, failed, 0, 'visits'),
    atMost(
      'lost or repeated views',
      Math.max(0, views - visits, visits - failed - views),
      0,
      'views'
    ),
    atMost('growth of memory', Math.max(0, 100 * (late / early - 1)), GROWTH_PERCENT_MAX, '%')
  ]
  console.log(await cluster.run('status'))
  console.log(`The greedy user got ${held} locks.`)
  console.log(`The largest node had ${early} MiB in the first half, and ${late} MiB in the second.`)
  console.log(verdictTable(verdicts))
  await kv.close()
  await cluster.stop()
  return verdicts.every(isMet) ? 0 : 1
}

/** Adds a user who owns the keys below `name`. */
async function addUser(cluster: ProcessCluster, name: string, ...more: string[]): Promise<Login> {
  const rights = ['--read', '--write', '--lock'].flatMap((flag) => [flag, `${name}/`])
  await cluster.run('role', 'add', name, ...rights)
  const token = (await cluster.run('user', 'add', name, '--role', name, ...more)).trim()
  await wait(POLICY_SPREAD_MS)
  return { seeds: cluster.urls.map((url) => `ws://${new URL(url).host}`), token }
}

/** `peaks` has the highest resident memory of a node in each half of the visits, in MiB. */
async function runVisits(sandbox: Sandbox, { pids }: ProcessCluster, { seeds, token }: Login) {
  const peaks: number[] = []
  let failed = 0
  for (let first = 0; first < flags.visits; first += TABS_PER_PROCESS) {
    const count = Math.min(TABS_PER_PROCESS, flags.visits - first)
    const tabs: Tabs = { seeds, issuerToken: token, counter: COUNTER, first, count }
    const visiting = promisify(execFile)(process.execPath, [TABS, JSON.stringify(tabs)])
    sandbox.add(manageChild(visiting.child))
    failed += Number((await visiting).stdout)
    const half = Math.floor((2 * first) / flags.visits)
    const sizes = pids.map((pid) => Math.round((residentBytes(pid) ?? 0) / MIB))
    peaks[half] = Math.max(peaks[half] ?? 0, ...sizes)
  }
  return { failed, peaks }
}

/** Each round uses the lasting client and a new one, which needs a socket and a session. */
async function runBackend(lasting: KeyMesh, login: Login, signal: AbortSignal) {
  let [rounds, failures] = [0, 0]
  for (; !signal.aborted; rounds++) {
    try {
      await placeOrder(lasting)
      const fresh = await connect(login)
      await placeOrder(fresh).finally(() => fresh.close())
    } catch (error) {
      failures++
      console.error(`a call of the backend failed: ${error}`)
    }
    await wait(ROUND_PAUSE_MS)
  }
  return { rounds, failures }
}

async function placeOrder(kv: KeyMesh): Promise<void> {
  const lock = await kv.lock(`shop/${TAG}stock`)
  await kv.put(`shop/${TAG}seen`, (await kv.get(COUNTER)) ?? 0).finally(() => lock.release())
  await kv.batch([`shop/${TAG}orders`, 'shop/orders'].map((increment) => ({ increment, by: 1 })))
}

await runInSandbox(run, flags.dir)
