import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { warmCluster } from './warm.ts'

/** Returns how many requests a large put has sent, and how many buffers it has freed. */
function putLarge(refusals: number): { requests: number; freed: number } {
  const cluster = warmCluster()
  let refused = 0
  cluster.isRefused = ({ kind }) => kind === 'mutate' && refused++ < refusals
  const sent = new Set<ArrayBuffer>()
  cluster.onFrame = (parts) => {
    for (const { buffer } of parts) sent.add(buffer as ArrayBuffer)
  }
  const before = cluster.commands().length
  const operation = { type: 'put', key: utf8('key'), value: utf8('x'.repeat(20_000)) } as const
  cluster.call(2, { kind: 'mutate', operation }, { timeoutMs: 20_000, queues: true })
  cluster.run(20_000)
  expect(cluster.outcome(2)).toMatchObject({ ok: true })
  const freed = [...sent].filter(({ detached }) => detached).length
  return { requests: cluster.commands().length - before, freed }
}

test('a command is freed after the reply to its only request', () => {
  expect(putLarge(0)).toEqual({ requests: 1, freed: 1 })
})

test('a command that was sent again is not freed, because a link may still be sending it', () => {
  expect(putLarge(1)).toEqual({ requests: 2, freed: 0 })
})
