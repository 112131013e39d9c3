import { expect, onTestFinished, test } from 'vitest'
import { NodeSandbox } from '../../support/processes/harness.ts'
import {
  DISCOVERING_WORKLOADS,
  FIXED_ADDRESS_WORKLOADS,
  HOST,
  openIoredis,
  type Ports
} from './clients.ts'
import { leaderFirst, type RedisNodes, startRedisNodes } from './cluster.ts'
import { Load } from './load.ts'

async function startCluster(): Promise<RedisNodes> {
  const sandbox = new NodeSandbox()
  onTestFinished(() => sandbox[Symbol.asyncDispose]())
  return await startRedisNodes(sandbox, 1)
}

interface Scenario extends Ports {
  readonly workloads: typeof FIXED_ADDRESS_WORKLOADS
  readonly breaksConnections: boolean
  readonly fault: () => Promise<void>
}

/** Checks that every client continues after the fault, and that no write is lost or repeated. */
async function runScenario(scenario: Scenario): Promise<void> {
  const clients = await Promise.all(
    Object.entries(scenario.workloads).map(async ([name, open]) => {
      const workload = await open(scenario)
      return { name, workload, load: new Load(name, workload.write) }
    })
  )
  await Promise.all(clients.map(({ load }) => load.progress()))
  await scenario.fault()
  await Promise.all(clients.map(({ load }) => load.progress()))
  await Promise.all(clients.map(({ load }) => load.stop()))
  const reader = openIoredis({ port: scenario.workerPort })
  for (const { name, workload, load } of clients) {
    const { count = async (key: string) => Number(await reader.get(key)) } = workload
    const countsOf = (keys: readonly string[]) => Promise.all(keys.map(count))
    // The workers of a queue may still be busy.
    await expect
      .poll(() => countsOf(load.acknowledged), { message: name, interval: 500 })
      .not.toContain(0)
    const repeated = (await countsOf([...load.acknowledged, ...load.failed])).filter((n) => n > 1)
    const mayRepeat = workload.resends && scenario.breaksConnections
    expect(repeated.length, name).toBeLessThanOrEqual(mayRepeat ? 1 : 0)
  }
}

test('programs continue when the leader is killed', async () => {
  const { cluster, ports } = await startCluster()
  const [leader, port, workerPort] = await leaderFirst({ cluster, ports })
  await runScenario({
    workloads: FIXED_ADDRESS_WORKLOADS,
    port,
    workerPort,
    breaksConnections: false,
    fault: () => cluster.kill(ports.indexOf(leader))
  })
})

test('programs continue when their node is killed and restarted', async () => {
  const { cluster, ports } = await startCluster()
  const [, port, workerPort] = await leaderFirst({ cluster, ports })
  const fault = async () => {
    await cluster.kill(ports.indexOf(port))
    await cluster.restart(ports.indexOf(port))
  }
  await runScenario({
    workloads: FIXED_ADDRESS_WORKLOADS,
    port,
    workerPort,
    breaksConnections: true,
    fault
  })
})

/** Returns the port of the master, and that of another node. */
async function findMaster(ports: RedisNodes['ports']): Promise<Ports> {
  const client = openIoredis({ port: ports[0] })
  await expect.poll(() => client.call('sentinel', 'sentinels', 'keymesh')).toHaveLength(2)
  const port = Number(
    ((await client.call('sentinel', 'get-master-addr-by-name', 'keymesh')) as string[])[1]
  )
  return { port, workerPort: ports.find((other) => other !== port) as number }
}

/** Cluster clients use the longest-running node, which need not be the leader. */
async function findClusterMaster(ports: RedisNodes['ports']): Promise<Ports> {
  await findMaster(ports)
  const [slots] = await openIoredis({ port: ports[0] }).cluster('SLOTS')
  const port = Number(slots?.[2]?.[1])
  return { port, workerPort: ports.find((other) => other !== port) as number }
}

test.each([
  ['Sentinel', findMaster],
  ['Cluster', findClusterMaster]
])('clients move to another node when the master for %s is killed', async (_, find) => {
  const { cluster, ports } = await startCluster()
  const { port, workerPort } = await find(ports)
  await runScenario({
    workloads: DISCOVERING_WORKLOADS,
    port,
    workerPort,
    breaksConnections: true,
    fault: () => cluster.kill(ports.indexOf(port))
  })
})

test('Sentinel names the leader of the database', async () => {
  const { cluster, ports } = await startCluster()
  for (const [at, node] of cluster.ids.entries()) {
    const masterAfterTransfer = async (): Promise<number> => {
      await fetch(new URL('/v1/cluster/partitions/0/leader', cluster.urls[0]), {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify({ node })
      })
      return (await findMaster(ports)).port
    }
    await expect.poll(masterAfterTransfer).toBe(ports[at])
  }
})

test('a Sentinel client leaves a master that hangs', async () => {
  const { cluster, ports } = await startCluster()
  const { port, workerPort } = await findMaster(ports)
  const sentinels = [{ host: HOST, port: workerPort }]
  const client = openIoredis({ sentinels, name: 'shop', failoverDetector: true })
  const bystander = openIoredis({ port: workerPort })
  const channels: string[] = []
  await bystander.on('pmessage', (_, channel) => channels.push(channel)).psubscribe('*')
  await expect.poll(() => client.pubsub('NUMSUB', '+switch-master')).toEqual(['+switch-master', 3])
  const load = new Load('sentinel', (key) => client.incr(key))
  await load.progress()
  cluster.nodes[ports.indexOf(port)]?.kill('SIGSTOP')
  await load.progress()
  await load.stop()
  await client.publish('own', '')
  await expect.poll(() => channels).toEqual(['own'])
})
