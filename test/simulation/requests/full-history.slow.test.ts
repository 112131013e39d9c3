import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand } from '../../../src/base/protocol/commands/command.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import { decodeWatchResponse } from '../../../src/base/protocol/reads/watch.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
import type { NodeLimits } from '../../../src/core/runtime/limits.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { scaled } from '../../scale.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { keyIn, serverOf } from '../logs/fixture.ts'
import { WatchWorkload } from '../workloads/watches.ts'

// Goal: a watch misses no change while the partitions of a shared log evict each other's history.

const NOBODY = { respond: () => {}, isExpired: () => false }
const ONE_CHANGE = { changes: 1, verdict: 'ok' }

/** One node with four partitions in one log. */
function start(limits: Partial<NodeLimits>) {
  const cluster = startCluster('poll', 1, 0, { replicas: 1, partitions: 4, logs: 1, limits })
  const { nodeReplicas } = serverOf(cluster.nodes[0] as SimulatedNode)
  let seq = 0
  const put = (group: number, name: string, bytes = 1): void => {
    const key = utf8(`${name}{${utf8Text(keyIn(group))}}`)
    const operation = { type: 'put', key, value: new Uint8Array(bytes) } as const
    const id = { session: 'a'.repeat(32), seq: ++seq, ackedUpTo: 0, knownApplied: 1 }
    nodeReplicas.get(group)?.mutate(encodeCommand({ ...id, operation }), NOBODY)
  }
  const { timers } = cluster.sim.spawn('watchers')
  /** Watches the prefix `status`, and polls again 1 ms after each reply. */
  const watch = (groups: readonly number[]) => {
    const at = new Map(
      groups.map((group) => [group, (nodeReplicas.get(group) as Replica).position])
    )
    const seen = { changes: 0, verdict: 'ok' }
    const respond = ({ body }: { readonly body: Uint8Array }): void => {
      for (const { group, upTo, changes, verdict } of decodeWatchResponse(body)) {
        if (verdict !== 'ok') seen.verdict = verdict
        seen.changes += changes.length
        at.set(group, upTo)
      }
      if (seen.verdict === 'ok') timers.after(1, poll)
    }
    const poll = (): void => {
      const positions = Array.from(at, ([group, after]) => ({ group, after }))
      const query = { span: spanOfPrefix(utf8('status')), bytesMax: 10_000, holdMs: 1_000 }
      nodeReplicas.watches.poll({ ...query, positions }, { ...NOBODY, respond })
    }
    poll()
    return seen
  }
  return { cluster, watches: nodeReplicas.watches, put, watch }
}

test('a waiting poll gets a change that its own entry pushes out of the history', () => {
  const { cluster, put, watch } = start({ nodeRecentBytesMax: 4_000 })
  const seen = watch([2])
  put(1, 'picture', 4_000)
  put(2, 'status')
  put(2, 'text', 100)
  cluster.run(2_000)
  expect(seen).toEqual(ONE_CHANGE)
})

test('a poll fails as compacted if a change is evicted before it is matched', () => {
  const { cluster, watches, put, watch } = start({ recentChangesMax: 1 })
  const seen = watch([2])
  // Restoring a history applies its limits at once, here in the middle of the entry.
  watches.listeners.add((replica) =>
    watches.restoreRecent(replica, { after: 0, upTo: 0, changes: [] })
  )
  put(2, 'status')
  put(2, 'text')
  cluster.run(2_000)
  expect(seen).toEqual({ changes: 0, verdict: 'compacted' })
})

test('old changes make room for new ones, whose polls are answered in later turns', () => {
  const { cluster, put, watch } = start({ nodeRecentBytesMax: 100_000 })
  put(3, 'picture', 30_000)
  for (let i = 0; i < 50; i++) put(1, 'log', 1_000)
  cluster.run(1_000)
  const all = Array.from({ length: 300 }, () => watch([2]))
  cluster.run(100)
  put(1, 'log', 5_000)
  put(2, 'status')
  put(2, 'text', 9_000)
  cluster.run(500)
  expect(all).toEqual(all.map(() => ONE_CHANGE))
})

test('a full reply keeps the progress of the partitions that it has no room for', () => {
  const { cluster, put, watch } = start({ recentChangesMax: 10 })
  const seen = watch([1, 2])
  for (let i = 0; i < 20; i++) put(2, 'unwatched')
  cluster.run(100)
  put(1, 'status', 20_000)
  cluster.run(500)
  expect(seen).toEqual(ONE_CHANGE)
})

const SEEDS = Array.from({ length: scaled(2, 40) }, (_, i) => i + 1)

test.for(SEEDS)('narrow watches beside unwatched writes miss nothing, seed %i', (seed) => {
  const sim = new Simulator(`full history ${seed}`)
  const limits = { nodeRecentBytesMax: 4_000 }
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
