import { expect, test } from 'vitest'
import { spawn } from '../../../src/base/platform/coroutine.ts'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { ClusterMap } from '../../../src/base/protocol/cluster/map.ts'
import { ClusterCut, type CutOutcome } from '../../../src/client/operations/moments/cut.ts'
import {
  findMoment,
  type MomentOutcome
} from '../../../src/client/operations/moments/history-range.ts'
import {
  type EntriesOutcome,
  MomentReader
} from '../../../src/client/operations/moments/moment-reader.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { HOUR_MS } from '../../support/backup/snapshot-fixture.ts'
import {
  awaitResult,
  replicaCounts,
  requestChange,
  startCluster
} from '../../support/simulation/cluster.ts'
import { put } from '../../support/state/partition-fixture.ts'

const KEYS = Array.from({ length: 1_000 }, (_, i) => `key${i}`)
const OPTIONS = { partitions: 2, prefix: utf8(''), timeoutMs: 20_000, isSnapshot: true }

/** A cluster whose keys were overwritten several times since `stamp`. */
class Fixture {
  readonly cluster = startCluster('rewinds', 4, 1, { partitions: 2, logs: 1, changesLogs: true })
  readonly router = (this.cluster.clients[0] as SimulatedClient).router
  readonly stamp: number
  #outcome: CutOutcome | undefined

  constructor() {
    expect(requestChange(this.cluster, { type: 'set', settings: { historyMs: HOUR_MS } })).toBe('')
    this.write('old')
    const query = { ...OPTIONS, map: this.router.view?.map as ClusterMap }
    const resolved = awaitResult<MomentOutcome>(this.cluster, (done) =>
      spawn(findMoment(this.router, query), done)
    )
    if (!resolved.ok) throw new Error(resolved.failure.message)
    this.stamp = resolved.stamp
    for (let round = 0; round < 8; round++) this.write(`${round}`)
  }

  get backups() {
    const replicas = this.cluster.nodes.flatMap(({ server }) => [
      ...(server?.nodeReplicas.replicas() ?? [])
    ])
    return replicas.flatMap(({ state }) => state.backups.all)
  }

  write(text: string): void {
    const writes = KEYS.map((key) => put(key, text))
    const call: CallOperation = { kind: 'transact', checks: [], writes }
    const outcome = awaitResult(this.cluster, (done) => this.router.call(call, OPTIONS, done))
    expect(outcome).toMatchObject({ ok: true })
  }

  /** Calls `interrupt` in the middle of the rewind. */
  open(interrupt: () => void): void {
    let fraction = 0
    const onRewind = (done: number): void => {
      fraction = done
    }
    new ClusterCut(this.router, { ...OPTIONS, stamp: this.stamp, onRewind }).take((outcome) => {
      this.#outcome = outcome
    })
    expect(this.cluster.runTo(10_000, () => fraction > 0)).toBe(true)
    expect(this.backups.some(({ rewoundTo }) => rewoundTo > 0)).toBe(true)
    interrupt()
    this.cluster.runTo(60_000, () => this.#outcome !== undefined)
  }

  expectOldValues(): void {
    expect(this.#outcome).toMatchObject({ ok: true })
    const { moment } = Object(this.#outcome)
    const reader = new MomentReader(this.router, moment, { ...OPTIONS, knownUpTo: [] })
    const read = awaitResult<EntriesOutcome>(this.cluster, (done) =>
      spawn(reader.getMany(KEYS.map(utf8), OPTIONS.timeoutMs), done)
    )
    const texts = read.ok ? read.entries.map((entry) => entry && utf8Text(entry.value)) : read
    expect(texts).toEqual(KEYS.map(() => 'old'))
  }
}

test('a rewind survives a power cut of all nodes, and its snapshot a split and a move', () => {
  const fixture = new Fixture()
  const { cluster } = fixture
  fixture.open(() => {
    for (const node of cluster.nodes.slice(0, 3)) node.kill()
    for (const node of cluster.nodes) node.boot()
    fixture.write('after the restart')
  })
  expect(cluster.runTo(30_000, () => cluster.isHealthy)).toBe(true)
  expect(requestChange(cluster, { type: 'set', settings: { logs: 2, replicas: 1 } })).toBe('')
  for (const node of ['node1', 'node2', 'node3'])
    expect(requestChange(cluster, { type: 'drain', node })).toBe('')
  const counts = () => Object.values(replicaCounts(cluster)).join()
  expect(cluster.runTo(120_000, () => counts() === '0,0,0,2')).toBe(true)
  const isSplit = () => cluster.nodes[3]?.server?.nodeReplicas.get(1)?.log.states.size === 1
  expect(cluster.runTo(60_000, isSplit)).toBe(true)
  fixture.write('after the move')
  fixture.expectOldValues()
})

test('a new leader continues a rewind, and the snapshot outlasts the history', () => {
  const fixture = new Fixture()
  const { cluster } = fixture
  fixture.open(() =>
    cluster.nodes.find(({ server }) => server?.nodeReplicas.get(1)?.isLeader)?.kill()
  )
  expect(requestChange(cluster, { type: 'set', settings: { historyMs: 0 } })).toBe('')
  cluster.run(2_000)
  fixture.expectOldValues()
})

test('short snapshots are purged as fast as they end', () => {
  const fixture = new Fixture()
  const { cluster, router } = fixture
  for (let round = 0; round < 5; round++) {
    const cuts = Array.from({ length: 16 }, () => new ClusterCut(router, OPTIONS))
    let remaining = cuts.length
    for (const cut of cuts) cut.take(() => cut.release(() => remaining--))
    expect(cluster.runTo(10_000, () => remaining === 0)).toBe(true)
  }
  expect(cluster.runTo(2_000, () => fixture.backups.length === 0)).toBe(true)
})
