import { describe, expect, test } from 'vitest'
import { toBytes } from '../../../src/client/redis/byte-string.ts'
import { KeyLayout, NO_PLACEMENTS } from '../../../src/client/redis/key-layout.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { Connection, keysApart, numbered } from './connection.ts'

const PARTITIONS = 4
const [OWN, OTHER] = keysApart(PARTITIONS, 2) as [string, string]
const OPTIONS = { timeoutMs: 5_000 }
const stored = (key: string) => toBytes(new KeyLayout(NO_PLACEMENTS, PARTITIONS).storedKey(0, key))

test.each([
  ['one partition', OWN, 8],
  ['two partitions', OTHER, 8],
  ['two partitions of version 7', OTHER, 7]
])(
  'EXEC in %s does not commit after its watched key was created and deleted',
  (_, tag, version) => {
    const cluster = startCluster('watch race', 3, 0, { partitions: PARTITIONS, version })
    const { router } = cluster.clients[0] as (typeof cluster.clients)[number]
    const redis = new Connection(cluster)
    const ran = new Set<boolean>()
    for (let delayMs = -5; delayMs < 10; delayMs += 0.25) {
      const [brief, result] = [`${OWN}brief${delayMs}`, `${OWN}result${delayMs}`]
      let createdAt = 0
      const createAndDelete = (): void => {
        const put = { type: 'put', key: stored(brief), value: toBytes('1') } as const
        router.call({ kind: 'mutate', operation: put }, OPTIONS, (outcome) => {
          if (outcome.ok && outcome.result.type === 'written') createdAt = outcome.result.revision
        })
        const operation = { type: 'delete', key: stored(brief) } as const
        router.call({ kind: 'mutate', operation }, OPTIONS, () => {})
      }
      redis.watch(brief)
      router.timers.after(10 + delayMs, createAndDelete)
      cluster.run(10)
      const hasRun = redis.exec(`set ${result} 1`, `incr ${tag}counter`) !== null
      cluster.run(100)
      const writtenAt = awaitResult<number | undefined>(cluster, (done) =>
        router.call(
          { kind: 'get', key: stored(result), consistency: 'strong' },
          OPTIONS,
          (outcome) => done(outcome.ok ? (outcome.record?.revision ?? 0) : undefined)
        )
      )
      expect(writtenAt, `after ${delayMs} ms`).toBeLessThan(createdAt)
      ran.add(hasRun)
    }
    expect(ran.size).toBe(2)
  }
)

describe.each([7, 8])('in version %i', (version) => {
  const options = { partitions: PARTITIONS, version, limits: { recentWriteBytesMax: 20_000 } }

  /** Keeps creating keys in both partitions, and in each batch more than a leader remembers. */
  function startLoad(cluster: SimulatedCluster): void {
    const { session } = new Connection(cluster)
    for (const tag of [OWN, OTHER]) {
      const send = (round: number): void => {
        const keys = numbered(`${tag}${round}`.padEnd(1_000, '.'), 20)
        session.run(0, ['mset', ...keys.flatMap((key) => [key, '1'])], () => send(round + 1))
      }
      send(0)
    }
  }

  test.each([OWN, OTHER])('only its own key fails a WATCH under load, with EXEC in %s', (tag) => {
    const cluster = startCluster('watch load', 3, 0, options)
    const [calm, disturbed, writer] = [0, 1, 2].map(() => new Connection(cluster))
    calm?.watch(`${OWN}calm`)
    disturbed?.watch(`${OWN}brief`)
    for (const command of [`set ${OWN}brief 1`, `del ${OWN}brief`]) writer?.run(command)
    startLoad(cluster)
    cluster.run(100)
    expect([disturbed, calm].map((redis) => redis?.exec(`incr ${tag}n`))).toEqual([null, [1]])
    expect(calm?.run(`mget ${OWN}none ${OTHER}none ${tag}n`)).toEqual([null, null, '1'])
  })

  test('the sweep after a flush does not fail a WATCH', () => {
    const cluster = startCluster('watch flush', 3, 0, options)
    const redis = new Connection(cluster)
    redis.pipeline([`set ${OWN}k 1`, 'flushdb'])
    redis.watch(`${OWN}k`)
    cluster.run(10_000)
    expect(redis.exec(`incr ${OTHER}n`)).toEqual([1])
  })
})
