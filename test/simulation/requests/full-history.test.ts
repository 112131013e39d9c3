import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand } from '../../../src/base/protocol/command.ts'
import { spanOfPrefix } from '../../../src/base/protocol/scan.ts'
import { decodeWatchResponse, type WatchPage } from '../../../src/base/protocol/watch.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
import { SimulatedCluster } from '../../../src/testing/simulation/cluster.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { scaled } from '../../scale.ts'
import { startCluster } from '../harness/cluster.ts'
import { keyIn, serverOf } from '../logs/fixture.ts'
import { WatchWorkload } from '../workloads/watches.ts'

// Goal: a watch misses no change while the partitions of a shared log evict each other's history.

const limits = { nodeHistoryBytesMax: 4_000 }

/** One node, on which a poll waits for the key `status` of group 2. */
function startPoll() {
  const cluster = startCluster('poll', 1, 0, { replicas: 1, partitions: 4, logs: 1, limits })
  const { host } = serverOf(cluster.nodes[0] as SimulatedNode)
  const pages: WatchPage[] = []
  const positions = [{ group: 2, after: (host.get(2) as Replica).state.counter }]
  host.watches.poll(
    { span: spanOfPrefix(utf8('status')), bytesMax: 10_000, holdMs: 1_000, positions },
    { respond: ({ body }) => pages.push(...decodeWatchResponse(body)), isExpired: () => false }
  )
  let seq = 0
  const put = (group: number, name: string, bytes: number): void => {
    const key = utf8(`${name}{${utf8Text(keyIn(group))}}`)
    const operation = { type: 'put', key, value: new Uint8Array(bytes) } as const
    const id = { session: 'a'.repeat(32), seq: ++seq, ackedUpTo: 0, knownApplied: 1 }
    const responder = { respond: () => {}, isExpired: () => false }
    host.get(group)?.mutate(encodeCommand({ ...id, operation }), responder)
  }
  const writeOneEntry = (): void => {
    put(1, 'picture', limits.nodeHistoryBytesMax)
    put(2, 'status', 1)
    put(2, 'text', 100)
    cluster.run(2_000)
  }
  return { watches: host.watches, pages, writeOneEntry }
}

test('a waiting poll gets a change that its own entry pushes out of the history', () => {
  const { pages, writeOneEntry } = startPoll()
  writeOneEntry()
  expect(pages).toMatchObject([{ verdict: 'ok', changes: [{ value: new Uint8Array(1) }] }])
})

test('a poll fails as compacted if a change is evicted before it is matched', () => {
  const { watches, pages, writeOneEntry } = startPoll()
  // Restoring a history evicts at once, here in the middle of the entry.
  watches.listeners.add((replica) =>
    watches.restoreHistory(replica, { after: 0, upTo: 0, changes: [] })
  )
  writeOneEntry()
  expect(pages).toMatchObject([{ verdict: 'compacted', upTo: 0 }])
})

const SEEDS = Array.from({ length: scaled(2, 40) }, (_, i) => i + 1)

test.for(SEEDS)('narrow watches beside unwatched writes miss nothing, seed %i', (seed) => {
  const sim = new Simulator(`full history ${seed}`)
  const shape = { nodes: 3, replicas: 3, partitions: 8, logs: 1, clients: 2, limits }
  const cluster = new SimulatedCluster(sim, shape)
  const deps = { random: sim.random.fork('watches'), process: sim.spawn('watches'), shape }
  const workload = new WatchWorkload(cluster, deps)
  cluster.boot()
  workload.start()
  cluster.run(20_000)
  workload.catchUp()
  expect(cluster.runTo(30_000, () => workload.behind === undefined)).toBe(true)
  workload.check()
  expect(workload.calls).toBeGreaterThan(0)
})
