import process from 'node:process'
import { Redis } from 'ioredis'
import { UserError } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { HOST } from '../peers/peer.ts'
import { cpuMicros } from '../rig/cpu.ts'
import { NODES_FLAG, PARTITIONS_FLAG, readNumberFlags, secondsFlag } from '../rig/flags.ts'
import { startKeyMesh } from '../rig/keymesh.ts'
import { atMost, isMet, type Verdict, verdictTable } from '../rig/verdicts.ts'

// `npm run bench -- redis:pops`: workers on all nodes wait in `BRPOP` for three queues, which are
// in one partition or in three. Compares the CPU time that the nodes use for a job's push and pop.

const QUEUES = ['high', 'default', 'low']
const FEW_WORKERS = 12
const RATIO_MAX = 3
const STOP = 'stop'

interface Load {
  readonly workers: number
  /** Each pushes its next job when the previous one has been popped. */
  readonly producers: number
}

interface Nodes {
  readonly ports: readonly number[]
  readonly pids: readonly number[]
}

const flags = readNumberFlags('redis:pops', {
  nodes: NODES_FLAG,
  partitions: PARTITIONS_FLAG,
  workers: { default: 1_500, about: `workers, after a run with ${FEW_WORKERS}` },
  producers: { default: 32, about: 'jobs in flight, after a run with one' },
  seconds: secondsFlag(5)
})

async function connect({ ports }: Nodes, count: number): Promise<Redis[]> {
  const options = { host: HOST, lazyConnect: true, enableReadyCheck: false }
  const clients: Redis[] = []
  while (clients.length < count) {
    const client = new Redis({ ...options, port: ports[clients.length % ports.length] as number })
    await client.connect()
    clients.push(client)
  }
  return clients
}

/** Returns the CPU milliseconds per job. */
async function measure(nodes: Nodes, load: Load, keys: readonly string[]): Promise<number> {
  const workers = await connect(nodes, load.workers)
  const producers = await connect(nodes, load.producers)
  const onPopped = new Map<string, () => void>()
  let jobs = 0
  const work = async (worker: Redis): Promise<void> => {
    for (;;) {
      const [, job] = (await worker.brpop(...keys, 0)) as [string, string]
      if (job === STOP) return
      onPopped.get(job)?.()
      if (!onPopped.delete(job)) throw new Error(`job ${job} was popped twice`)
    }
  }
  const produce = async (producer: Redis, until: number): Promise<void> => {
    while (performance.now() < until) {
      const job = `${++jobs}`
      const popped = new Promise<void>((resolve) => onPopped.set(job, resolve))
      await Promise.all([producer.lpush(keys[jobs % keys.length] as string, job), popped])
    }
  }
  const cpuMs = (): number => nodes.pids.reduce((ms, pid) => ms + (cpuMicros(pid) ?? 0) / 1_000, 0)
  const produceFor = async (ms: number): Promise<number> => {
    const [cpuBefore, jobsBefore, until] = [cpuMs(), jobs, performance.now() + ms]
    await Promise.all(producers.map((producer) => produce(producer, until)))
    return (cpuMs() - cpuBefore) / (jobs - jobsBefore)
  }
  const warmUpAndMeasure = async (): Promise<number> => {
    await produceFor(500 * flags.seconds)
    const ms = await produceFor(1_000 * flags.seconds)
    await producers[0]?.lpush(keys[0] as string, ...workers.map(() => STOP))
    return ms
  }
  const [ms] = await Promise.all([warmUpAndMeasure(), ...workers.map(work)])
  for (const client of [...workers, ...producers]) client.disconnect()
  return ms
}

async function run(sandbox: Sandbox): Promise<number> {
  if (cpuMicros(process.pid) === undefined) throw new UserError('this benchmark needs Linux')
  process.env.KEYMESH_REDIS = `${HOST}:0`
  const cluster = await startKeyMesh(sandbox, flags.nodes, flags.partitions)
  const urls = await Promise.all(cluster.nodes.map((node) => node.listening('redis')))
  const ports = urls.map((url) => Number(new URL(url).port))
  const nodes = { ports, pids: cluster.nodes.map(({ pid }) => pid) }
  const tagged = QUEUES.map((name) => `{${name}}`)
  const verdicts: Verdict[] = []
  for (const workers of [FEW_WORKERS, flags.workers]) {
    for (const producers of [1, flags.producers]) {
      const oneMs = await measure(nodes, { workers, producers }, QUEUES)
      const severalMs = await measure(nodes, { workers, producers }, tagged)
      const load = `${workers} workers, ${producers} in flight`
      console.log(`${load}: ${severalMs.toFixed(2)} ms against ${oneMs.toFixed(2)} ms per job`)
      verdicts.push(atMost(load, severalMs / oneMs, RATIO_MAX, 'times'))
    }
  }
  console.log(verdictTable(verdicts))
  return verdicts.every(isMet) ? 0 : 1
}

await runInSandbox(run, flags.dir)
