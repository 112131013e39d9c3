import { expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import type { RowCheck, StoreVerification } from '../../../src/base/platform/state-store.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { ScanRequest } from '../../../src/base/protocol/reads/scan.ts'
import { DATA_PREFIX } from '../../../src/core/state/rows/row-keys.ts'
import { subKeyOf } from '../../../src/core/storage/layout/store-keys.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import { call, fillInBatches, recordPages, sum } from './fixture.ts'

// Goal: expiry, scans and starts do a bounded amount of work at a time, however many keys exist.

function filledNode(keys: number, partitions = 1, ttlMs?: number) {
  const cluster = startCluster('stored data', 1, 0, { replicas: 1, partitions })
  fillInBatches(cluster, keys, ttlMs)
  return { cluster, node: cluster.nodes[0] as SimulatedNode }
}

/** The number of keys that the node deletes in each of 40 ticks, `lateMs` after they expired. */
function expiredPerTick(lateMs: number): number[] {
  const { cluster, node } = filledNode(3_000, 8, 5_000)
  node.process?.pause(5_000 + lateMs)
  cluster.run(4_999 + lateMs)
  const expired = (): number => node.server?.nodeReplicas.counts.keysExpired ?? 0
  return Array.from({ length: 40 }, () => {
    const before = expired()
    cluster.run(100)
    return expired() - before
  })
}

test('keys that expire together are deleted at most 512 per tick', () => {
  const counts = expiredPerTick(0)
  expect(sum(counts)).toBe(3_000)
  expect(Math.max(...counts)).toBeLessThanOrEqual(512)
})

test('keys that expired long ago are deleted faster', () => {
  expect(Math.max(...expiredPerTick(300_000))).toBeGreaterThan(1_024)
})

test('a scan reads at most 1,024 rows at a time, and only as many as its page holds', () => {
  const { cluster, node } = filledNode(2_500)
  const pages = recordPages(node)
  const scanned = (more: Partial<ScanRequest>): number => {
    pages.length = 0
    const all = { start: utf8(''), end: undefined, reverse: false, keysOnly: false }
    const scan = { ...all, entriesMax: 4_096, bytesMax: 65_536, ...more }
    const outcome = call(cluster, { kind: 'scan', group: 1, scan, consistency: 'strong' })
    return outcome.ok && outcome.kind === 'scan' ? outcome.page.entries.length : 0
  }
  expect([scanned({}), sum(pages)]).toEqual([537, 538])
  expect([scanned({ reverse: true }), sum(pages)]).toEqual([537, 538])
  expect([scanned({ keysOnly: true }), Math.max(...pages)]).toEqual([2_500, 1_024])
  // Rows whose deletion is not flushed yet must not shorten the page.
  const writes = [1, 2, 3].map((i) => ({ type: 'delete', key: utf8(`k1000${i}`) }) as const)
  call(cluster, { kind: 'transact', checks: [], writes })
  expect(scanned({})).toBe(537)
})

/** Starts the node on a store that was verified before or not. Returns what the node reports. */
function bootWithVerification(node: SimulatedNode, isInherited: boolean): string[] {
  const reports: string[] = []
  const verification: StoreVerification = {
    isInherited,
    confirm: () => reports.push('confirm'),
    verifyFiles: () => undefined,
    tableChecks: () => [],
    revoke: () => reports.push('revoke'),
    suspend: () => () => {}
  }
  Object.assign(node.store, { verification })
  node.boot()
  return reports
}

test('a node opens a verified store without reading its keys, and reads them slowly later', () => {
  const { cluster, node } = filledNode(2_000)
  node.kill()
  const pages = recordPages(node)
  const reports = bootWithVerification(node, true)
  cluster.runTo(1_000, () => node.server?.maps.isOpen === true)
  expect(reports).toEqual(['confirm'])
  expect(sum(pages)).toBeLessThan(20)
  const counts = Array.from({ length: 30 }, () => {
    pages.length = 0
    cluster.run(20)
    return sum(pages)
  })
  expect(Math.max(...counts)).toBe(512)
  expect(sum(counts)).toBeGreaterThan(2_000)
})

test('a store can have all rows verified again, except while a snapshot arrives', () => {
  const { cluster, node } = filledNode(600)
  node.kill()
  let verifyRows: RowCheck | undefined
  const confirm: StoreVerification['confirm'] = (_, check) => {
    verifyRows = check
  }
  const suspend: StoreVerification['suspend'] = () => () => {}
  Object.assign(node.store, {
    verification: { isInherited: false, confirm, suspend }
  })
  node.boot()
  cluster.run(1_000)
  const pages = recordPages(node)
  const results: [isVerified: boolean, hasReadAll: boolean][] = []
  const verify = (): void => {
    verifyRows?.((isVerified) => results.push([isVerified, sum(pages) > 600]))
    cluster.run(500)
  }
  const snapshot = node.server?.services.cache.receive(1)
  verify()
  snapshot?.abort()
  verify()
  expect(results).toEqual([
    [false, false],
    [true, true]
  ])
})

test.each([
  [true, ['confirm', 'revoke']],
  [false, ['revoke']]
])('a start finds a damaged key in intact files (verified before: %s)', (isInherited, expected) => {
  const { cluster, node } = filledNode(100)
  node.kill()
  node.store.restore(node.store.image())
  const isUserKey = (key: Uint8Array): boolean =>
    key[0] === 1 && subKeyOf(key)[0] === DATA_PREFIX[0]
  expect(node.store.damageTable(seededRandom('key'), ['key'], isUserKey)).toBe(true)
  node.markDiskLost('a damaged key')
  const reports = bootWithVerification(node, isInherited)
  cluster.run(1_000)
  expect(node.fault?.message).toMatch(/is damaged.*No other replica can repair it/)
  expect(reports).toEqual(expected)
})
