import { expect, test } from 'vitest'
import type { LogReplica } from '../../../../../src/core/replication/log/log-replica.ts'
import { RateLimiter } from '../../../../../src/core/replication/snapshots/rate-limiter.ts'
import { SnapshotSender } from '../../../../../src/core/replication/snapshots/snapshot-sender.ts'
import type { StateEntry } from '../../../../../src/core/storage/cache/group-view.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../../../support/simulation/simulated-cluster.ts'
import { Runner } from '../../../../support/state/fixture.ts'

const LIMITS = { snapshotWindowBytes: 100, snapshotChunkBytes: 50, snapshotPageEntries: 10 }
const TRANSFER = 7

/** The replica that leads the only partition of a cluster. */
function leader(): LogReplica {
  const shape = { nodes: 3, partitions: 1, replicas: 3, clients: 1, limits: {} }
  const cluster = new SimulatedCluster(new Simulator('sender'), shape)
  cluster.boot()
  const led = (): LogReplica | undefined =>
    cluster.nodes
      .flatMap(({ server }) => server?.nodeReplicas.logOf(1) ?? [])
      .find((one) => one.isLeader)
  expect(cluster.runTo(20_000, () => led() !== undefined)).toBe(true)
  return led() as LogReplica
}

function records(): StateEntry[] {
  const fixture = new Runner()
  for (const key of ['a', 'b', 'c', 'd']) fixture.put(key, key.repeat(50))
  return [...fixture.table.records.values()].filter(([key]) => key[0] === 'k'.charCodeAt(0))
}

function unlimitedRate(): RateLimiter {
  const { clock, timers } = new Simulator('pace').spawn('pace')
  return new RateLimiter({ clock, timers, bytesPerSecond: () => Number.MAX_SAFE_INTEGER })
}

/** A snapshot transfer whose link the test controls through `isLinked`. */
class Transfer {
  now = 0
  isLinked = true
  isLogFull = false
  chunks = 0
  isReleased = false
  ended: boolean | undefined
  readonly sender: SnapshotSender

  constructor(replica: LogReplica) {
    const all = records()
    const view = {
      next: (_: number, done: (f: undefined, e: StateEntry[]) => void) =>
        done(undefined, all.splice(0)),
      release: () => {
        this.isReleased = true
      }
    }
    const { id, raft } = replica
    const [other] = raft.configuration.members.filter((member) => member.replica !== id)
    const to = { to: other?.replica ?? 0, node: other?.node ?? '' }
    const { configuration } = raft
    const manifest = { index: 5, term: 1, configuration, groups: [1], layout: undefined }
    this.sender = new SnapshotSender(
      { replica, from: id, term: raft.currentTerm, ...to, transfer: TRANSFER, manifest, view },
      {
        send: () => {
          this.chunks++
          return true
        },
        isLinked: () => this.isLinked,
        links: { roundTripMs: () => 0 },
        isLogFull: () => this.isLogFull,
        isOutdated: () => false,
        isStopped: () => false,
        isOpen: () => true,
        pace: { limiter: unlimitedRate(), costOf: (bytes) => bytes },
        now: () => this.now,
        limits: LIMITS,
        onFault: (fault) => {
          throw fault
        },
        onEnd: (_, ok) => {
          this.ended = ok
        }
      }
    )
  }

  advance(ms: number): void {
    for (const end = this.now + ms; this.now < end;) {
      this.now += 100
      this.sender.tick()
    }
  }

  acknowledge(next: number): void {
    const reply = { group: 1, from: 2, to: 1, transfer: TRANSFER, next, outcome: 'more' } as const
    this.sender.onReply(reply)
  }
}

test.each([
  [60_000, false],
  [10_000, true]
])('a transfer fails after %i ms without a link (log too large: %s)', (ms, isLogFull) => {
  const transfer = new Transfer(leader())
  transfer.isLogFull = isLogFull
  transfer.acknowledge(1)
  transfer.isLinked = false
  transfer.advance(ms)
  expect(transfer.ended).toBeUndefined()
  transfer.advance(200)
  expect(transfer.ended).toBe(false)
  expect(transfer.isReleased).toBe(true)
})

test('a transfer resumes if the link returns within a minute', () => {
  const transfer = new Transfer(leader())
  transfer.acknowledge(1)
  transfer.isLinked = false
  transfer.advance(59_000)
  const { chunks } = transfer
  transfer.isLinked = true
  transfer.advance(100)
  // The two unacknowledged chunks are resent.
  expect(transfer.chunks).toBe(chunks + 2)
  transfer.acknowledge(2)
  expect(transfer.chunks).toBe(chunks + 3)
  expect(transfer.ended).toBeUndefined()
})

test('a transfer fails after ten seconds without a reply', () => {
  const transfer = new Transfer(leader())
  const { chunks } = transfer
  transfer.advance(10_000)
  expect(transfer.ended).toBeUndefined()
  // Unacknowledged chunks are resent every second.
  expect(transfer.chunks).toBeGreaterThan(chunks * 8)
  transfer.advance(100)
  expect(transfer.ended).toBe(false)
})

test('the progress omits the chunks that are on their way', () => {
  const transfer = new Transfer(leader())
  expect([transfer.chunks, transfer.sender.progress.bytes]).toEqual([2, 0])
  transfer.acknowledge(1)
  const [key, value] = records()[0] as StateEntry
  expect(transfer.sender.progress.bytes).toBe(key.length + value.length)
})
