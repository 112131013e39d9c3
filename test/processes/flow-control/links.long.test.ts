import { expect, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import type { ClusterStatus } from '../../../src/base/protocol/inspection/api.ts'
import type * as Client from '../../../src/client/index.ts'
import { LATEST_RELEASE, releasedBuild } from '../../support/processes/released.ts'
import { LimitedCluster, MIB, PATIENT_MS } from './limited-cluster.ts'
import { openResponse, type Pace, receive, slowLink } from './readers.ts'

// Goal: on libp2p links, no reply is lost however slowly the peer reads, and large replies delay
// neither small calls, lock renewals nor Raft messages.

const KEYS = Array.from({ length: 8 }, (_, i) => `large:${i}`)
const FAST = Number.POSITIVE_INFINITY
const MODULES = [
  ['this version', new URL('../../../dist/client/index.js', import.meta.url).href],
  ['the previous release', releasedBuild(LATEST_RELEASE)?.module('client/index.js')]
].filter((entry): entry is [string, string] => entry[1] !== undefined)

const portOf = (address: string): number => Number(/\/tcp\/(\d+)/.exec(address)?.[1])

async function putValues(cluster: LimitedCluster): Promise<void> {
  for (const key of KEYS) await cluster.put(`/v1/kv/${key}`, Buffer.from('end'.padStart(MIB)))
}

/** Until then a new cluster transfers leadership, and each transfer counts as an election. */
async function hasPreferredLeaders({ http }: LimitedCluster): Promise<boolean> {
  const { system, partitions } = (await (await fetch(`${http}/v1/cluster`)).json()) as ClusterStatus
  return [system, ...partitions].every(({ leader, replicas }) => leader === replicas[0]?.node)
}

/** A client whose link to the first node has the given pace. */
async function openClient(cluster: LimitedCluster, module: string) {
  const { connect, bytes } = (await import(module)) as typeof Client
  const pace: Pace = { bytesPerSecond: FAST }
  const link = await slowLink(portOf(cluster.seed), pace)
  const kv = await connect({ seeds: link.address, codec: bytes, timeout: PATIENT_MS })
  const readValues = async (count: number): Promise<void> => {
    const reads = Array.from(
      { length: count },
      async (_, i) => (await kv.get(KEYS[i % 8] ?? ''))?.length
    )
    expect(await Promise.all(reads)).toEqual(Array(count).fill(MIB))
  }
  const close = async (): Promise<void> => {
    await kv.close()
    link[Symbol.dispose]()
  }
  return { kv, pace, readValues, [Symbol.asyncDispose]: close }
}

test.each(MODULES)(
  'fast, slow and stalled clients of %s get all replies',
  async (_, module) => {
    await using cluster = await new LimitedCluster().start(1)
    await putValues(cluster)
    await using fast = await openClient(cluster, module)
    await using slow = await openClient(cluster, module)
    await using stalled = await openClient(cluster, module)
    await cluster.withSmallCaller(async () => {
      const lock = await slow.kv.lock('held on a slow link', { ttl: 5_000 })
      slow.pace.bytesPerSecond = 4 * MIB
      const later = stalled.readValues(100)
      await expect
        .poll(() => cluster.metric('keymesh_output_waits_total'), { interval: 1 })
        .toBeGreaterThan(0)
      stalled.pace.bytesPerSecond = 0
      await Promise.all([fast.readValues(300), slow.readValues(40)])
      expect(lock.signal.aborted).toBe(false)
      await lock.release()
      stalled.pace.bytesPerSecond = FAST
      await later
    })
  },
  PATIENT_MS
)

test(
  'large replies on slow links between nodes cause no election',
  async () => {
    const pace: Pace = { bytesPerSecond: FAST }
    const ports = await freePorts(3)
    const links = await Promise.all(ports.map((port) => slowLink(port, pace)))
    await using cluster = await new LimitedCluster().start(3, (i) => [
      ...['--listen', `127.0.0.1:${ports[i]}`],
      ...['--announce', links[i]?.address ?? '']
    ])
    await putValues(cluster)
    await expect.poll(() => hasPreferredLeaders(cluster)).toBe(true)
    pace.bytesPerSecond = 8 * MIB
    await cluster.withSmallCaller(async () => {
      const elections = await cluster.metric('keymesh_raft_elections_total')
      const expected = { ending: 'end', count: 1, bytes: MIB, error: '{"error"' }
      const reads = Array.from({ length: 120 }, async (_, i) => {
        const url = `${cluster.http}/v1/kv/${KEYS[i % 8]}?timeout=${PATIENT_MS}`
        return await receive(await openResponse(url), { bytesPerSecond: FAST }, expected)
      })
      expect(await Promise.all(reads)).not.toContain('closed')
      expect(await cluster.metric('keymesh_raft_elections_total')).toBe(elections)
    })
    for (const link of links) link[Symbol.dispose]()
  },
  PATIENT_MS
)
