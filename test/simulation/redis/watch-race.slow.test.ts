import { expect, test } from 'vitest'
import { toBytes } from '../../../src/client/redis/byte-string.ts'
import { KeyLayout, NO_PLACEMENTS } from '../../../src/client/redis/key-layout.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'
import { Connection, keysApart } from './connection.ts'

const PARTITIONS = 4
const [OWN, OTHER] = keysApart(PARTITIONS, 2) as [string, string]
const OPTIONS = { timeoutMs: 5_000 }
const stored = (key: string) => toBytes(new KeyLayout(NO_PLACEMENTS, PARTITIONS).storedKey(0, key))

test.each([
  ['one partition', OWN],
  ['two partitions', OTHER]
])('EXEC in %s does not commit after its watched key was created and deleted', (_, tag) => {
  const cluster = startCluster('watch race', 3, 0, { partitions: PARTITIONS })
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
      router.call({ kind: 'get', key: stored(result), consistency: 'strong' }, OPTIONS, (outcome) =>
        done(outcome.ok ? (outcome.record?.revision ?? 0) : undefined)
      )
    )
    expect(writtenAt, `after ${delayMs} ms`).toBeLessThan(createdAt)
    ran.add(hasRun)
  }
  expect(ran.size).toBe(2)
})
