import { expect, test } from 'vitest'
import type { Tx } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { toPromise } from '../../../src/client/calls/promises.ts'
import {
  changeCluster,
  type PlacementStatusOutcome
} from '../../../src/client/operations/cluster/cluster-admin.ts'
import {
  keyIn,
  LOG_COUNTS,
  ONE_NODE,
  PARTITIONS,
  type Program,
  runProgram
} from '../../support/simulation/program.ts'
import { configure } from '../changes/fixture.ts'

// Goal: a scan by log stays right and quick beside upgrades, leases and merges.

const LONG = { timeout: 600_000 }

async function upgrade({ clients: [kv], runtime }: Program): Promise<void> {
  const { context } = internalsOf(kv, 'the test')
  await toPromise<PlacementStatusOutcome>(undefined, (done) =>
    changeCluster(context, { type: 'upgrade', version: 8 }, { timeoutMs: 60_000 }, done)
  )
  while (context.map?.clusterVersion !== 8) await runtime.sleep(100)
}

test('a scan that continues after an upgrade of the cluster misses no phantom', async () => {
  await runProgram('upgrade', { ...ONE_NODE, logs: 1, version: 7 }, async (program) => {
    const { clients, cluster, runtime } = program
    const [kv, writer] = clients
    for (const node of cluster.nodes) {
      node.kill(false)
      node.version = 8
      node.boot()
    }
    await runtime.sleep(5_000)
    await writer.batch(['p/a', 'p/c', 'p/d'].map((put) => ({ put, value: 1 })))
    const seen = await kv.transaction(async (tx) => {
      const keys: string[] = []
      for await (const { key } of tx.scan({ prefix: 'p/', limit: 2 })) {
        keys.push(key)
        // The scan must then read on, to reach its limit.
        tx.delete('p/c')
        if (tx.attempt > 1 || keys.length > 1) continue
        await writer.put('p/b', 1)
        await upgrade(program)
      }
      return keys
    }, LONG)
    expect(seen).toEqual(['p/a', 'p/b'])
  })
})

const SCANS: readonly ((tx: Tx, prefix: string) => AsyncIterable<unknown>)[] = [
  (tx, prefix) => tx.scan({ prefix }),
  (tx, prefix) => tx.scan({ prefix, keysOnly: true }),
  (tx, prefix) => tx.scan({ prefix, reverse: true, limit: 1 })
]

test.each(LOG_COUNTS)('with %i logs, each kind of scan notices the end of a lease', (logs) =>
  runProgram('lease', { ...ONE_NODE, logs }, async ({ clients: [kv, holder] }) => {
    const key = 'p/{tag}key'
    for (const prefix of ['p/', 'p/{tag}']) {
      for (const scan of SCANS) {
        const lock = await holder.lock('{tag}lock')
        await holder.put(key, 'x'.repeat(10_000), { lease: lock })
        const seen: number[] = []
        await kv.transaction(async (tx) => {
          let count = 0
          for await (const _ of scan(tx, prefix)) count++
          seen.push(count)
          if (tx.attempt === 1) await lock.release()
          tx.put('count', count)
        })
        expect(seen).toEqual([1, 0])
      }
    }
  })
)

test('a scan does not conflict with its own writes while logs merge', async () => {
  await runProgram('merge', { logs: 2, changesLogs: true }, async (program) => {
    const [, kv] = program.clients
    const { context } = internalsOf(kv, 'the test')
    // The merge then waits for its trial to fail.
    for (const { disk } of program.cluster.nodes.slice(2)) disk.syncDelayMs = 400
    const configured = configure(program, { logs: 1 })
    while (!context.map?.placements.some(({ change }) => change)) await kv.put('poll', 1)
    const attempts = await kv.transaction(async (tx) => {
      for await (const { key } of tx.scan({ prefix: 'p/' })) tx.delete(key)
      for (let i = 0; i < PARTITIONS; i++) tx.put(keyIn(i, 'p/'), 1)
      return tx.attempt
    })
    expect(attempts).toBe(1)
    await configured
  })
})

test('the metrics count the conflict of a scan within a log', async () => {
  await runProgram('metrics', { ...ONE_NODE, logs: 1 }, async ({ clients, cluster }) => {
    const [kv, writer] = clients
    await kv.transaction(async (tx) => {
      for await (const { key } of tx.scan({ prefix: 'p/' })) tx.delete(key)
      if (tx.attempt === 1) await writer.put('p/phantom', 1)
      for (const partition of [0, 1]) tx.put(keyIn(partition, 'k'), 1)
    })
    const { counts } = cluster.nodes[0]?.server?.transactions ?? expect.unreachable()
    expect([counts.started, counts.committed, counts.aborted.get('moved')]).toEqual([2, 1, 1])
  })
})
