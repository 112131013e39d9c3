import { expect, test } from 'vitest'
import { BACKUP_LEASE_MS } from '../../../src/base/protocol/backup/operation.ts'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import { createCallContext } from '../../../src/client/operations/call-context.ts'
import { ClusterCut } from '../../../src/client/operations/moments/cut.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { BACKUP_PREFIX } from '../../../src/core/state/rows/row-keys.ts'
import { Restorer } from '../../../src/layers/backup/restore.ts'
import { createBackup } from '../../../src/layers/backup-files/create.ts'
import { type BackupReader, readChain } from '../../../src/layers/backup-files/file-reader.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { capture, collect, readerOf } from '../../support/backup/fixture.ts'
import {
  awaitResult,
  fill,
  replicaCounts,
  requestChange,
  startCluster
} from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { add, drop, put, touch } from '../../support/state/partition-fixture.ts'
import { finish, routerOf } from './cluster-fixture.ts'

const DAY_MS = 86_400_000

test('a backup keeps its moment through a power cut of all nodes and a move', async () => {
  const cluster = startCluster('survival', 4, 1, { partitions: 2 })
  fill(cluster, 20)
  write(cluster, collection('list', 'old', 5))
  const before = await linesOf([await backUp(cluster)])
  const file = await backUp(cluster, [], () => {
    write(cluster, put('k1', 'changed'), drop('k2'), put('new', ''), collection('list', 'new', 7))
    for (const node of cluster.nodes.slice(0, 3)) node.kill()
    for (const node of cluster.nodes) node.boot()
    expect(cluster.runTo(30_000, () => cluster.isHealthy)).toBe(true)
    write(cluster, put('k1', 'changed again'), put('k2', 'back'), drop('k3'), drop('list'))
    expect(requestChange(cluster, { type: 'set', settings: { replicas: 1 } })).toBe('')
    for (const node of ['node1', 'node2', 'node3']) requestChange(cluster, { type: 'drain', node })
    const counts = () => Object.values(replicaCounts(cluster)).join()
    expect(cluster.runTo(60_000, () => counts() === '0,0,0,2')).toBe(true)
  })
  expect(before).toHaveLength(26)
  expect(await linesOf([file])).toEqual(before)
  expect(backupRowCount(cluster)).toBe(0)
})

test('a chain restored into another shape during a crash equals a full backup', async () => {
  const source = startCluster('source', 1, 0, { partitions: 4, replicas: 1 })
  fill(source, 10)
  write(source, put('brief', '', 3_000), put('long', '', DAY_MS), put('touched', '', DAY_MS))
  write(source, add('counter'), collection('large', 'same', 1_100), collection('list', 'old', 3))
  const chain = [await backUp(source)]
  write(source, drop('k1'), drop('k2'), put('k3', 'changed'), touch('touched'))
  chain.push(await backUp(source, chain))
  write(source, put('k1', 'back'), put('k4', 'expires', 10), collection('list', 'new', 2))
  source.run(3_000)
  chain.push(await backUp(source, chain))
  const changes = await collect((await readerOf(chain[2] as Uint8Array)).records())
  expect(changes.map(({ type, key }) => `${type} ${utf8Text(key)}`).join(', ')).toBe(
    'delete brief, put k1, delete k4, page list, page list, page list, put list'
  )
  const expected = await linesOf([await backUp(source)])
  expect(await linesOf(chain)).toEqual(expected)

  const target = startCluster('target', 3, 0, { partitions: 2 })
  write(target, put('k0', 'overwritten'), put('other', ''), collection('list', 'own', 9))
  const restorer = new Restorer(routerOf(target), optionsOf(target))
  const readers = await Promise.all(chain.map(readerOf))
  await finish(target, restorer.begin((readers[2] as BackupReader).header))
  const leader = target.nodes.find(({ server }) => server?.nodeReplicas.get(1)?.isLeader)
  leader?.killAfterChange(1, true, () => {})
  await finish(target, restorer.write(restorer.withDeletions(readChain(readers))))
  expect(await linesOf([await backUp(target)])).toEqual(expected)
  expect(leader?.server).toBeUndefined()
})

test('a restore finds the other keys without reading their records', async () => {
  const cluster = startCluster('others', 1, 0, { partitions: 1, replicas: 1 })
  const puts = (from: number) => Array.from({ length: 100 }, (_, i) => put(`k${from + 2 * i}`, 'v'))
  write(cluster, ...puts(0))
  const file = await backUp(cluster)
  write(cluster, ...puts(1), put('later', 'expires', DAY_MS))
  const context = createCallContext(routerOf(cluster))
  let hintedScans = 0
  const call: typeof context.call = (operation, options, done) => {
    const sent: CallOperation = operation
    if (sent.kind === 'scan' && sent.scan.areKeysEnough) hintedScans++
    return context.call(operation, options, done)
  }
  const restorer = new Restorer({ ...context, call }, optionsOf(cluster))
  await finish(cluster, restorer.write(restorer.withDeletions(readChain([await readerOf(file)]))))
  expect(await linesOf([await backUp(cluster)])).toEqual(await linesOf([file]))
  expect(hintedScans).toBeGreaterThan(0)
})

test('a slow backup outlasts its lease, and the rows of an abandoned one are deleted', async () => {
  const cluster = startCluster('leases', 1, 0, { partitions: 1, replicas: 1, clients: 2 })
  write(cluster, collection('list', 'old', 600))
  const before = await linesOf([await backUp(cluster)])
  const other = cluster.clients[1] as SimulatedClient
  awaitResult(cluster, (done) => new ClusterCut(other.router, optionsOf(cluster)).take(done))
  other.restart()
  const file = await backUp(cluster, [], () => {
    write(cluster, collection('list', 'new', 600))
    expect(backupRowCount(cluster)).toBeGreaterThan(1_200)
    cluster.run(BACKUP_LEASE_MS)
  })
  expect(await linesOf([file])).toEqual(before)
  expect(backupRowCount(cluster)).toBe(0)
})

test('a backup omits leased keys, also one that an earlier backup has', async () => {
  const cluster = startCluster('leases', 1, 0, { replicas: 1, partitions: 1 })
  write(cluster, put('plain', '1'), put('leader', 'nobody'))
  const full = await backUp(cluster)
  const call = (operation: CallOperation) =>
    awaitResult<CallOutcome>(cluster, (done) => cluster.clients[0]?.call(operation, 5_000, done))
  const lock = { key: utf8('leader'), isInternal: false }
  const spec = { ...lock, shared: false, wait: false, ttlMs: 60_000, owner: '' }
  const { token } = Object(
    call({ kind: 'mutate-lock', operation: { type: 'acquire', ...spec } })
  ).result
  const checks = [{ type: 'lock', ...lock, token, leasedKey: lock.key }] as const
  call({ kind: 'transact', checks, writes: [put('leader', 'a')] })
  const release = () =>
    call({ kind: 'mutate-lock', operation: { type: 'release', ...lock, token } })
  const chains = [[full, await backUp(cluster, [full])], [await backUp(cluster, [], release)]]
  for (const chain of chains) {
    const puts = (await linesOf(chain)).filter((line) => line.includes('"put"'))
    expect(puts).toEqual([expect.stringContaining('plain')])
  }
})

function collection(key: string, text: string, length: number): DataOperation {
  const pages = Array.from({ length }, (_, page) => ({ page, bytes: utf8(`${text} ${page}`) }))
  const pageSet = Buffer.from(key.padEnd(16)).toString('hex')
  const paged = { expiresAt: undefined, pageSet, pages }
  return { type: 'put', key: utf8(key), value: utf8(text), paged }
}

/** Writes through a node, because clients may not write pages. */
function write(cluster: SimulatedCluster, ...operations: DataOperation[]): void {
  const client = cluster.nodes[0]?.server?.localClient
  for (const operation of operations) {
    const outcome = awaitResult<CallOutcome>(cluster, (done) =>
      client?.call({ kind: 'mutate', operation }, { timeoutMs: 10_000 }, done)
    )
    expect(outcome).toMatchObject({ ok: true })
  }
}

function optionsOf(cluster: SimulatedCluster) {
  cluster.runTo(20_000, () => routerOf(cluster).view !== undefined)
  const { clusterId = '', settings } = routerOf(cluster).view?.map ?? {}
  const partitions = settings?.partitions ?? 0
  return { cluster: clusterId, partitions, prefix: utf8(''), timeoutMs: 60_000 }
}

/** Calls `afterCut` when the moment is fixed and no key has been read. */
async function backUp(
  cluster: SimulatedCluster,
  earlier: readonly Uint8Array[] = [],
  afterCut = () => {}
): Promise<Uint8Array> {
  const chain = await Promise.all(earlier.map(readerOf))
  const options = {
    ...optionsOf(cluster),
    base: chain.length > 0 ? { chain, path: '' } : undefined
  }
  let writes = 0
  const file = capture((save) =>
    createBackup(createCallContext(routerOf(cluster)), options, (bytes) => {
      if (writes++ === 0) afterCut()
      return save(bytes)
    })
  )
  return await finish(cluster, file)
}

/** Describes the records without their page sets, which a restore replaces. */
async function linesOf(chain: readonly Uint8Array[]): Promise<string[]> {
  const records = await collect(readChain(await Promise.all(chain.map(readerOf))))
  return records.map((record) =>
    JSON.stringify(record, (name, value) => {
      return value instanceof Uint8Array ? utf8Text(value) : name === 'pageSet' || value
    })
  )
}

/** Counts the rows of backups on all disks, after purges and flushes have had time to run. */
function backupRowCount(cluster: SimulatedCluster): number {
  cluster.run(3_000)
  let count = 0
  for (const { server } of cluster.nodes) {
    for (const { group } of server?.nodeReplicas.replicas() ?? []) {
      count += awaitResult<number>(cluster, (done) =>
        server?.services.cache.scan(group, BACKUP_PREFIX, (_, rows) => done(rows.length))
      )
    }
  }
  return count
}
