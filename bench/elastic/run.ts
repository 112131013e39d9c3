import { join } from 'node:path'
import { setTimeout as wait } from 'node:timers/promises'
import { type KeyMesh, KeyMeshError } from 'keymesh'
import { NodeProcess } from '../../cluster/nodes.ts'
import { countLost } from '../../cluster/readback.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import type { ClusterStatus } from '../../src/base/protocol/inspection/api.ts'
import { type Call, type CallResult, Loops } from '../faults/callers.ts'
import { digits, rounded, whole } from '../rig/figures.ts'
import { PARTITIONS_FLAG, readNumberFlags } from '../rig/flags.ts'
import { fillKeys, openClient, startKeyMesh } from '../rig/keymesh.ts'
import { machineLine, machineOf } from '../rig/machine.ts'
import { terminalTable } from '../rig/report.ts'
import { atMost, isMet, verdictRow } from '../rig/verdicts.ts'
import { Phase } from './phase.ts'

// `npm run bench -- elastic --mib 1024`: a cluster with that much data grows from three nodes to
// five, shrinks again and replaces a node, while clients load it at half of its peak throughput.

const CALLERS = 16
const VALUE = 'v'.repeat(8 * 1024)
const SMALL = 'w'.repeat(100)
const FULL_MS = 5_000
const POLL_MS = 200
const READY_MS_MAX = 60_000

const flags = readNumberFlags('elastic', {
  mib: { default: 1_024, about: 'MiB of data' },
  partitions: PARTITIONS_FLAG,
  'quiet-seconds': { default: 20, about: 'length of the measurement without moves' }
})
const keys = Array.from({ length: flags.mib * 128 }, (_, i) => `filled/${i}`)
const partitions = flags.partitions

async function run(sandbox: Sandbox): Promise<number> {
  console.log(machineLine(await machineOf(sandbox.directory)))
  const { urls, seeds, ids, nodes } = await startKeyMesh(sandbox, 3, partitions)
  const [url = ''] = urls
  const kv = await openClient(seeds)
  await fillKeys(kv, keys, Buffer.from(VALUE))
  const load = new Load(kv)
  const full = await load.during('peak load', () => wait(FULL_MS))
  load.periodMs = (1_000 * CALLERS) / (full.rate / 2)
  const quiet = await load.during('half load, 3 nodes', () => wait(flags['quiet-seconds'] * 1_000))
  const joiners: Joiner[] = []
  const grown = await load.during('growing to 5 nodes', async () => {
    for (const name of ['four', 'five']) joiners.push(await startJoiner(sandbox, name, seeds))
    await untilRebalanced(url, 5)
  })
  const larger = await load.during('half load, 5 nodes', () => wait(flags['quiet-seconds'] * 1_000))
  const shrunk = await load.during('shrinking to 3 nodes', async () => {
    for (const { id } of joiners) await change(`${url}/v1/cluster/nodes/${id}`, 'DELETE')
    await Promise.all(joiners.map(({ node }) => node.exited()))
  })
  // More nodes need more CPU time even without moves. With a spare, three keep the data.
  await change(`${url}/v1/cluster`, 'PATCH', { spares: true })
  await startJoiner(sandbox, 'spare', seeds)
  const replaced = await load.during('replacing a node', async () => {
    await change(`${url}/v1/cluster/nodes/${ids[2]}`, 'DELETE')
    await nodes[2]?.exited()
  })
  await kv.close()
  const records = [
    ...keys.map((key) => ({ key: encodeURIComponent(key), value: VALUE })),
    ...load.written.map((key) => ({ key: encodeURIComponent(key), value: SMALL }))
  ]
  const lost = await countLost(url, records, () => {})
  return report([full, quiet, larger, grown, shrunk, replaced], lost)
}

async function change(url: string, method: string, body?: object): Promise<void> {
  const json = { headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
  const answer = await fetch(url, { method, ...(body && json) })
  if (!answer.ok) throw new Error(await answer.text())
}

interface Joiner {
  readonly node: NodeProcess
  readonly id: string
}

async function startJoiner(
  sandbox: Sandbox,
  name: string,
  seeds: readonly string[]
): Promise<Joiner> {
  const data = join(sandbox.directory, name)
  const own = ['--data', data, '--listen', '/ip4/127.0.0.1/tcp/0', '--http', '127.0.0.1:0']
  const args = [...own, ...seeds.flatMap((seed) => ['--seed', seed])]
  const node = sandbox.add(new NodeProcess(args, `${data}.log`))
  await node.ready(READY_MS_MAX)
  const address = await node.listening()
  return { node, id: address.slice(address.lastIndexOf('/') + 1) }
}

/** Waits until `nodes` nodes have replicas and none moves. */
async function untilRebalanced(url: string, nodes: number): Promise<void> {
  for (;;) {
    const status = (await (await fetch(`${url}/v1/cluster`)).json()) as ClusterStatus
    const holders = status.nodes.filter(({ replicas }) => replicas > 0).length
    const { running, waiting } = status.moves
    if (holders === nodes && running + waiting === 0) return
    await wait(POLL_MS)
  }
}

/** Callers that read the preloaded keys and write new ones. */
class Load {
  /** From the start of one call to that of the caller's next. */
  periodMs = 0
  /** Keys whose write was acknowledged. */
  readonly written: string[] = []
  readonly #kv: KeyMesh<Uint8Array>
  #made = 0

  constructor(kv: KeyMesh<Uint8Array>) {
    this.#kv = kv
  }

  async during(name: string, run: () => Promise<unknown>): Promise<Phase> {
    const phase = new Phase(name)
    const loops = new Loops()
    const caller = {
      call: () => this.#call(),
      pauseMs: (_: CallResult, ms: number) => this.periodMs - ms,
      record: phase.add.bind(phase)
    }
    for (let i = 0; i < CALLERS; i++) loops.add(caller)
    await run()
    await loops.stop()
    phase.end()
    console.error(`${name}: ${phase.seconds.toFixed(0)} s`)
    return phase
  }

  async #call(): ReturnType<Call> {
    const n = this.#made++
    try {
      if (n % 2 === 0) {
        const key = keys[(n * 7_919) % keys.length] ?? ''
        const found = await this.#kv.get(key)
        if (found === undefined) return { code: 'lost', message: key }
      } else {
        const key = `written/${n}`
        await this.#kv.put(key, Buffer.from(SMALL))
        this.written.push(key)
      }
      return { code: '', message: '' }
    } catch (error) {
      if (!(error instanceof KeyMeshError)) throw error
      return { code: error.code, message: error.message }
    }
  }
}

function report(intervals: readonly Phase[], lost: number): number {
  const table = terminalTable([
    '',
    'seconds',
    'calls/s',
    'failed',
    'p50 ms',
    'p99 ms',
    'longest ms'
  ])
  for (const one of intervals) {
    const { name, seconds, rate, latencies, log } = one
    const times = [latencies.at(0.5), latencies.at(0.99), log.longestMs].map(digits)
    table.push([name, whole(seconds), whole(rate), log.failures, ...times])
    for (const { code, count, example } of log.failed) console.log(`${count} ${code}: ${example}`)
  }
  console.log(table.toString())
  const [, quiet, , ...moving] = intervals
  const p99Ms = Math.max(...moving.map(({ latencies }) => latencies.at(0.99)))
  const failed = intervals.reduce((sum, { log }) => sum + log.failures, 0)
  const verdicts = [
    atMost('failed calls', failed, 0, 'calls'),
    atMost('p99 while resizing', p99Ms, rounded(3 * (quiet?.latencies.at(0.99) ?? 0)), 'ms'),
    atMost('acknowledged writes that are lost', lost, 0, 'writes')
  ]
  for (const verdict of verdicts) console.log(verdictRow(verdict).join('  '))
  return verdicts.every(isMet) ? 0 : 1
}

await runInSandbox(run, flags.dir)
