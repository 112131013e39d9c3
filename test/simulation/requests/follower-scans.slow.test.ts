import { assert, describe, expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import {
  type ScanBatch,
  type ScanContext,
  ScanStream
} from '../../../src/client/operations/scans/scan.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import type { ClusterOptions } from '../../support/simulation/simulated-cluster.ts'
import { routerContext } from '../harness/callers.ts'
import { PARTITIONS, ReadFixture, serverOf } from '../harness/read-fixture.ts'

// Goal: the followers of a busy leader serve strong scans and reads of several keys, and never an
// old value. Method: read through a follower's own router, which prefers that follower.

const KEYS = Array.from({ length: 12 }, (_, i) => `k${10 + i}`)
const BUSY = { limits: { busyPercent: 0 } }

type Read = (fixture: ReadFixture, router: RequestRouter) => readonly (string | undefined)[]

const scanOf =
  (isMerged: boolean): Read =>
  ({ cluster }, router) => {
    const plain = routerContext(router)
    const merging = { ...plain, mergeableGroups: router.mergeableGroups.bind(router) }
    const context: ScanContext = { ...plain, merging: isMerged ? merging : undefined }
    const groups = Array.from({ length: PARTITIONS }, (_, i) => groupOfPartition(i))
    const span = { start: utf8('k'), end: utf8('l') }
    const query = { groups, span, reverse: false, keysOnly: false, limit: 20 }
    const options = { timeoutMs: 10_000 }
    const stream = new ScanStream(context, { ...query, consistency: 'strong' }, options)
    const values: (string | undefined)[] = []
    for (;;) {
      const batch = awaitResult<ScanBatch>(cluster, (done) => stream.next(done))
      assert(batch.ok, JSON.stringify(batch))
      if (batch.entries.length === 0) return values
      values.push(...batch.entries.map(({ value }) => utf8Text(value)))
    }
  }

const READS: Readonly<Record<string, Read>> = {
  'a merged scan': scanOf(true),
  'a scan of each partition': scanOf(false),
  getMany: (fixture, router) => fixture.getMany(KEYS, router)
}

describe.each(Object.entries(READS))('%s', (_, readAll) => {
  /** After the first reads, the follower's router knows whether the leader is busy. */
  function start(options: Partial<ClusterOptions> = BUSY) {
    const fixture = new ReadFixture(3, options)
    for (const one of KEYS) fixture.put(one, 'old')
    const [follower] = fixture.followersOf('k10')
    const { localClient, nodeReplicas } = serverOf(follower)
    const read = () => readAll(fixture, localClient)
    read()
    read()
    const counts = Object.assign(nodeReplicas.followerReads.strong, { served: 0, redirected: 0 })
    return { fixture, follower, read, counts }
  }

  test('goes to a follower, which has the latest write', () => {
    const { fixture, read, counts } = start()
    for (const value of ['a', 'b', 'c']) {
      fixture.put('k10', value)
      expect(read()).toEqual([value, ...KEYS.slice(1).map(() => 'old')])
    }
    expect(counts).toEqual({ served: 3, redirected: 0 })
  })

  test('stays with a leader that is not busy', () => {
    const { read, counts } = start({})
    expect([read().length, counts]).toEqual([KEYS.length, { served: 0, redirected: 0 }])
  })

  test('has the latest write although the follower lags', () => {
    const { fixture, follower, read } = start()
    follower.disk.syncDelayMs = 600
    fixture.put('k10', 'new')
    expect(read()[0]).toBe('new')
  })

  test('is left to the leader if a key is about to expire', () => {
    const { fixture, read, counts } = start()
    fixture.put('k10', 'brief', { ttlMs: 3_000 })
    expect(read()[0]).toBe('brief')
    expect(counts.redirected).toBe(1)
  })

  test('has all writes of a transaction whose intents are unresolved', () => {
    const { fixture, read } = start({ ...BUSY, logs: 2 })
    fixture.leaveIntent(KEYS, 'new')
    expect(read()).toEqual(KEYS.map(() => 'new'))
  })
})
