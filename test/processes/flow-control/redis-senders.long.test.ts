import { describe, expect, test } from 'vitest'
import { ABORT_MESSAGES } from '../../../src/base/platform/input-budget.ts'
import { MIB, PATIENT_MS } from './limited-cluster.ts'
import { CLOSED, LARGE, OK, onOneNode, onThreeNodes, redis, sets, VALUE } from './sender-loads.ts'
import { command, joined, replyOf, send, times } from './senders.ts'

// Goal: however many Redis clients send the largest commands, nodes with 512 MiB keep running, no
// client has to repeat a command, small calls stay fast, and no reservation is left.

describe('Redis', { timeout: PATIENT_MS }, () => {
  test(
    '60 values of 7 MB',
    onOneNode((cluster) => sets(cluster.redis, 60))
  )

  test(
    '300 values of 7 MB within 2 GiB',
    onOneNode((cluster) => sets(cluster.redis, 300), 2048 * MIB),
    2 * PATIENT_MS
  )

  // A small call waits behind frames of 7 MB, which all nodes handle on the same cores.
  test(
    'values through every node',
    onThreeNodes(
      ({ nodes }) =>
        Promise.all(nodes.map(async (node) => await sets(await node.listening('redis'), 7))),
      3_000
    )
  )

  test(
    'many arguments',
    onOneNode((cluster) => {
      const mset = joined(
        command(
          'MSET',
          ...Array(700)
            .fill(['k', 'v'.repeat(10_000)])
            .flat()
        )
      )
      return times(60, () => redis(cluster.redis, [mset]))
    })
  )

  test(
    'pipelines',
    onOneNode((cluster) => {
      const pipeline = joined(
        Array(400)
          .fill(command('SET', 'k', 'v'.repeat(10_000)))
          .flat()
      )
      return times(80, () => redis(cluster.redis, [pipeline], OK.repeat(400)))
    })
  )

  test(
    'MULTI queues',
    onOneNode((cluster) => {
      const parts = [
        'MULTI\r\n',
        ...Array(7)
          .fill(command('SET', 'k', VALUE))
          .flat(),
        'EXEC\r\n'
      ]
      const reply = `${OK}${'+QUEUED\r\n'.repeat(7)}*7\r\n${OK.repeat(7)}`
      return times(60, () => redis(cluster.redis, parts, reply))
    })
  )

  test.each([
    ['an incomplete value', command('SET', 'k', LARGE).slice(0, -1)],
    ['an open MULTI', ['MULTI\r\n', ...command('SET', 'k', LARGE)]],
    ['a blocked pipeline', ['BLPOP empty 0\r\n', ...command('SET', 'k', LARGE)]]
  ])('%s is closed, and a slow sender finishes', (_, parts) =>
    onOneNode(async (cluster) => {
      const reserved = () => expect.poll(() => cluster.metric('keymesh_input_bytes'))
      const stalled = replyOf(send(cluster.redis, parts))
      await reserved().toBeGreaterThan(LARGE.length)
      const slow = sets(cluster.redis, 1, { bytesPerSecond: 500_000 })
      await reserved().toBeGreaterThan(2 * LARGE.length)
      await Promise.all([slow, sets(cluster.redis, 3)])
      expect(await stalled).toContain(`-ERR ${ABORT_MESSAGES.stalled}`)
      expect(await cluster.metric(CLOSED)).toBe(1)
    })()
  )
})
