import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import { openWatch, type Watch } from '../../../src/client/operations/watches/open-watch.ts'
import type { WatchContext } from '../../../src/client/operations/watches/watch-context.ts'
import type { NodeLimits } from '../../../src/core/runtime/limits.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { call } from './fixture.ts'

// Goal: many watches of one client cost few requests and little work per turn, and lose nothing.

const GROUPS = [1, 2, 3, 4]

class ManyWatches {
  readonly cluster: SimulatedCluster
  /** The node that serves the watches at first. */
  readonly node: SimulatedNode
  readonly sent = { position: 0, watch: 0 }
  /** While this is set, it collects the replies instead of the watches. */
  delayedReplies: (() => void)[] | undefined
  readonly watchers: Watch[] = []
  readonly #context: WatchContext

  constructor(limits: Partial<NodeLimits> = {}) {
    this.cluster = startCluster('many watches', 3, 0, { partitions: GROUPS.length, limits })
    this.cluster.run(5_000)
    this.node = this.cluster.nodes[2] as SimulatedNode
    const { router } = this.cluster.clients[0] as SimulatedClient
    const { clock, timers, random, view } = router
    const counted: WatchContext['call'] = (operation, options, done) => {
      this.sent[operation.kind as 'position' | 'watch']++
      return router.call(operation, options, (outcome) => {
        if (this.delayedReplies === undefined) done(outcome)
        else this.delayedReplies.push(() => done(outcome))
      })
    }
    this.#context = { clock, timers, random, view, call: counted }
  }

  get server(): NodeServer {
    return this.node.server as NodeServer
  }

  start(count: number, runMs = 1_000): void {
    const spec = { span: spanOfPrefix(utf8('a')), groupsOf: () => GROUPS, timeoutMs: 5_000 }
    for (let i = 0; i < count; i++) {
      const watcher = openWatch(this.#context, { ...spec, preferredNode: this.node.name }, () => {})
      this.watchers.push(watcher)
      watcher.start()
    }
    this.cluster.run(runMs)
  }

  put(...keys: readonly string[]): void {
    for (const key of keys) {
      const operation = { type: 'put', key: utf8(key), value: utf8('value') } as const
      expect(call(this.cluster, { kind: 'mutate', operation }).ok).toBe(true)
    }
  }

  /** The distinct results of all watches: the changed keys, or the code of a failure. */
  results(): string[] {
    const results = this.watchers.map((watcher) => {
      const keys: (string | undefined)[] = []
      for (let item = watcher.take(); item !== undefined; item = watcher.take()) {
        if (item.type === 'change') keys.push(utf8Text(item.change.key))
      }
      return watcher.failure?.code ?? keys.sort().join()
    })
    return [...new Set(results)]
  }

  /** Runs for `ms`, and returns the most by which one event has raised `count`. */
  largestStep(ms: number, count: () => number): number {
    let [before, largest] = [count(), 0]
    this.cluster.sim.runWhile(this.cluster.sim.now + ms, () => {
      largest = Math.max(largest, count() - before)
      before = count()
      return false
    })
    return largest
  }
}

test('300 watches start with two reads per partition, 32 per turn, and then rarely poll', () => {
  const many = new ManyWatches()
  many.start(300, 0)
  expect(many.largestStep(1_000, () => many.sent.watch)).toBe(32)
  expect(many.sent).toEqual({ position: 2 * GROUPS.length, watch: 301 })
  many.cluster.run(10_000)
  // Eight watches and the heartbeat poll every 2 s.
  expect(many.sent.watch - 301).toBeLessThanOrEqual(9 * 5)
  for (const watcher of many.watchers) watcher.close()
  expect(many.cluster.clients[0]?.inFlight).toBe(0)
})

test('a watch does not start from positions that were read before it was requested', () => {
  const many = new ManyWatches()
  const delayed: (() => void)[] = []
  many.delayedReplies = delayed
  many.start(1)
  many.put('a1')
  many.delayedReplies = undefined
  many.start(1, 0)
  for (const deliver of delayed) deliver()
  many.cluster.run(1_000)
  expect(many.results()).toEqual(['a1', ''])
})

test('closing a starting watch does not affect the others', () => {
  const many = new ManyWatches()
  many.start(3, 0)
  for (const watcher of many.watchers.splice(0, 2)) watcher.close()
  many.cluster.run(1_000)
  many.put('a1')
  many.cluster.run(1_000)
  expect(many.results()).toEqual(['a1'])
})

test('all starting watches fail within their timeout if no node responds', () => {
  const many = new ManyWatches()
  for (const node of many.cluster.nodes) node.kill()
  many.start(3, 5_010)
  expect(many.results()).toEqual(['unavailable', 'timeout'])
  expect(many.cluster.clients[0]?.inFlight).toBe(0)
})

test('a put examines no poll for other keys', () => {
  const many = new ManyWatches()
  const positions = GROUPS.map((group) => ({ group, after: 0 }))
  const responder = { respond: () => {}, isExpired: () => false }
  const examined = new Set<number>()
  for (let i = 0; i < 100; i++) {
    const query = { span: spanOfPrefix(utf8(`${i}/`)), bytesMax: 1_000, holdMs: 5_000, positions }
    const get = (_: unknown, name: keyof typeof query): unknown => examined.add(i) && query[name]
    many.server.nodeReplicas.watches.poll(new Proxy<typeof query>(query, { get }), responder)
  }
  examined.clear()
  many.put('42/key', '42 other')
  many.cluster.run(300)
  expect([...examined]).toEqual([42])
})

test('a change for 300 watches is sent to at most 128 per turn, and to each once', () => {
  const many = new ManyWatches()
  many.start(300)
  for (const key of ['a1', 'a2', 'a3']) {
    const operation = { type: 'put', key: utf8(key), value: utf8('value') } as const
    many.cluster.clients[0]?.call({ kind: 'mutate', operation }, 1_000, () => {})
    const step = many.largestStep(400, () => many.server.nodeReplicas.watches.counts.delivered)
    expect(step).toBeLessThanOrEqual(128)
  }
  expect(many.results()).toEqual(['a1,a2,a3'])
})

test.each(['hangs', 'is cut off from the others'])('long polls leave a node that %s', (fault) => {
  const many = new ManyWatches()
  many.start(20)
  if (fault === 'hangs') many.node.process?.pause(Number.POSITIVE_INFINITY)
  else many.cluster.network.partition([many.node.name], ['node1', 'node2'])
  const deadline = many.cluster.sim.now + 6_500
  many.put('a1')
  many.cluster.run(deadline - many.cluster.sim.now)
  expect(many.results()).toEqual(['a1'])
})

test.each(['evicted their history', 'restarted'])('long polls move to nodes that %s', (event) => {
  const many = new ManyWatches(event === 'restarted' ? {} : { recentChangesMax: 4 })
  many.start(20)
  many.put(...Array.from({ length: 10 }, () => 'other'))
  many.cluster.run(2_000)
  for (const node of event === 'restarted' ? many.cluster.nodes.slice(0, 2) : []) {
    node.kill()
    node.boot()
    expect(many.cluster.runTo(10_000, () => many.cluster.isHealthy)).toBe(true)
  }
  many.node.kill()
  many.put('a1')
  many.cluster.run(4_000)
  expect(many.results()).toEqual(['a1'])
})

test.each([
  ['a', 'compacted'],
  ['b', 'a1']
])('a waiting poll does not skip a restore of the prefix %s', (prefix, result) => {
  const many = new ManyWatches()
  many.start(1)
  const restore = { source: 'f'.repeat(32), prefix: utf8(prefix), counter: 1_000 }
  const operation = { type: 'begin-restore', ...restore } as const
  expect(call(many.cluster, { kind: 'mutate', group: 1, operation }).ok).toBe(true)
  many.put('a1')
  many.cluster.run(10_000)
  expect(many.results()).toEqual([result])
})
