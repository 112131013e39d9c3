import { expect, test } from 'vitest'
import { groupOf, warmCluster } from './warm.ts'

test('a poll is repeated with its shorter query after a lost link', () => {
  const cluster = warmCluster()
  const node = groupOf(cluster).leader
  const [query, shorter] = [Uint8Array.of(1), Uint8Array.of(2)]
  const poll = { kind: 'watch', node, group: 1, query, repeatedQuery: () => shorter } as const
  cluster.frozen.add(node)
  const bodies: number[] = []
  cluster.onSend = ({ kind, body }) => {
    if (kind === 'watch') bodies.push(...body)
  }
  cluster.call(2, poll, { timeoutMs: 3_000 })
  cluster.run(100)
  cluster.dropLink(node)
  cluster.run(500)
  expect(bodies).toEqual([1, 2])
})
