import { expect, test } from 'vitest'
import { concatBytes, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { encodeFrame } from '../../../../../src/base/protocol/links/frame.ts'
import type { CallOutcome } from '../../../../../src/client/routing/calls/types.ts'
import { OneNode } from '../../one-node.ts'

const put = { type: 'put', key: utf8('k'), value: utf8('v') } as const
const mutate = { kind: 'mutate', operation: put } as const

function startNode(): OneNode {
  const node = new OneNode()
  let ready = 0
  node.driver.start(() => {
    ready++
  })
  expect(ready).toBe(0)
  node.run(50)
  expect(ready).toBe(1)
  return node
}

test('calls made from a done callback complete or time out normally', () => {
  const node = startNode()
  const outcomes: CallOutcome[] = []
  const next = (left: number): void => {
    node.driver.call(mutate, { timeoutMs: 40 }, (outcome) => {
      outcomes.push(outcome)
      if (left === 3) node.silent = true
      if (left > 0) next(left - 1)
    })
  }
  next(5)
  node.run(1_000)
  expect(outcomes.map(({ ok }) => ok)).toEqual([true, true, true, false, false, false])
  expect(node.driver.inFlight).toBe(0)
})

test('a call is retried while the send queue is full', () => {
  const node = startNode()
  const outcomes: CallOutcome[] = []
  node.driver.call(mutate, { timeoutMs: 1_000 }, (outcome) => outcomes.push(outcome))
  node.run(50)
  node.full = true
  node.driver.call(mutate, { timeoutMs: 1_000 }, (outcome) => outcomes.push(outcome))
  node.run(200)
  expect(outcomes).toHaveLength(1)
  node.full = false
  node.run(800)
  expect(outcomes[1]).toMatchObject({ ok: true })
})

test('a send queue that is full until the deadline fails with overloaded', () => {
  const node = startNode()
  const outcomes: CallOutcome[] = []
  node.driver.call(mutate, { timeoutMs: 1_000 }, (outcome) => outcomes.push(outcome))
  node.run(50)
  node.full = true
  node.driver.call(mutate, { timeoutMs: 300 }, (outcome) => outcomes.push(outcome))
  node.run(400)
  expect(outcomes[1]).toMatchObject({ failure: { code: 'overloaded', outcome: 'not_applied' } })
})

test('a malformed frame closes the link, and the next call reconnects', () => {
  const node = startNode()
  node.deliver(Uint8Array.of(1, 2, 3))
  expect(node.closed).toEqual([expect.stringContaining('malformed frame')])
  const outcomes: CallOutcome[] = []
  node.driver.call(mutate, { timeoutMs: 1_000 }, (outcome) => outcomes.push(outcome))
  node.run(900)
  expect(outcomes[0]).toMatchObject({ ok: true })
})

test('unknown frame kinds are ignored', () => {
  const node = startNode()
  node.deliver(concatBytes(encodeFrame([200, 'new'])))
  expect(node.closed).toEqual([])
})

test.each([
  { version: 10, advice: 'Update this client' },
  { version: 2, advice: "Use a client of the node's release" }
])('a node of version $version gets no requests', ({ version, advice }) => {
  const node = new OneNode()
  node.hello = { ...node.hello, version }
  node.driver.start(() => {})
  node.run(50)
  expect(node.closed[0]).toContain(
    `protocol version: the node runs version ${version}; this client`
  )
  expect(node.closed[0]).toContain(advice)
  expect(node.requests).toEqual([])
})

test('a request too new for a node fails without closing the link', () => {
  const node = new OneNode(5)
  node.hello = { ...node.hello, version: 4 }
  node.driver.start(() => {})
  node.run(50)
  const outcomes: CallOutcome[] = []
  const change = { type: 'set', settings: { balance: 'size' } } as const
  const tooNew = { kind: 'mutate', operation: { type: 'change-cluster', change } } as const
  for (const call of [tooNew, mutate]) {
    node.driver.call(call, { timeoutMs: 1_000 }, (outcome) => outcomes.push(outcome))
    node.run(900)
  }
  const message = expect.stringContaining('node node1 runs version 4')
  expect(outcomes).toMatchObject([
    { ok: false, failure: { code: 'too_few_nodes', outcome: 'not_applied', message } },
    { ok: true }
  ])
  expect(node.closed).toEqual([])
})

test('after an upgrade, a link to an old process is replaced, and the request is sent', () => {
  const node = new OneNode(5)
  node.hello = { ...node.hello, version: 4 }
  node.driver.start(() => {})
  node.run(50)
  // The client refreshes its map after so long.
  node.hello = { ...node.hello, version: 5 }
  node.run(31_000)
  node.driver.call(mutate, { timeoutMs: 1_000 }, () => {})
  node.run(900)
  const outcomes: CallOutcome[] = []
  const change = { type: 'set', settings: { balance: 'size' } } as const
  const tooNew = { kind: 'mutate', operation: { type: 'change-cluster', change } } as const
  node.driver.call(tooNew, { timeoutMs: 1_000 }, (outcome) => outcomes.push(outcome))
  node.run(900)
  expect([outcomes, node.closed]).toMatchObject([[{ ok: true }], ['the node has been updated']])
})

test('close cancels the calls that outlast the grace period', () => {
  const node = startNode()
  node.silent = true
  const outcomes: CallOutcome[] = []
  const closed: number[] = []
  node.driver.call(mutate, { timeoutMs: 600_000 }, (outcome) => outcomes.push(outcome))
  node.driver.close(() => closed.push(node.now), 500)
  node.driver.close(() => closed.push(node.now))
  const start = node.now
  node.run(1_000)
  expect(outcomes).toHaveLength(1)
  expect(closed).toEqual([start + 501, start + 501])
  node.driver.close(() => closed.push(node.now))
  expect(closed).toHaveLength(3)
  node.driver.call(mutate, { timeoutMs: 10 }, (outcome) => outcomes.push(outcome))
  expect(outcomes[1]).toMatchObject({ failure: { code: 'closed' } })
})

test('an idle router sets no timers and sends nothing', () => {
  const node = startNode()
  const { events } = node.sim
  node.run(3_600_000)
  expect(node.sim.events - events).toBe(0)
})

test('the link to an unresponsive node is closed', () => {
  const node = startNode()
  node.silent = true
  node.driver.call(mutate, { timeoutMs: 10_000 }, () => {})
  node.run(2_500)
  expect(node.closed).toEqual([])
  node.run(3_000)
  expect(node.closed[0]).toBe('silent')
})

test('a client that was busy reads its input before it closes a link', () => {
  const node = startNode()
  node.silent = true
  node.driver.call(mutate, { timeoutMs: 10_000 }, () => {})
  node.process.pause(4_000)
  // Node.js runs overdue timers before it reads from sockets.
  node.run(4_001)
  node.silent = false
  node.deliver(concatBytes(encodeFrame([200, 'any frame'])))
  node.run(2_000)
  expect(node.closed).toEqual([])
})

test('close fails an unsent write with unavailable, a read with timeout', () => {
  const node = startNode()
  node.silent = true
  const outcomes: CallOutcome[] = []
  const get = { kind: 'get', key: utf8('k'), consistency: 'strong' } as const
  for (const operation of [mutate, get]) {
    node.driver.call(operation, { timeoutMs: 60_000 }, (outcome) => outcomes.push(outcome))
  }
  node.run(50)
  node.driver.close(() => {}, 100)
  node.run(200)
  const not_applied = { outcome: 'not_applied' }
  expect(outcomes).toMatchObject([
    { failure: { code: 'unavailable', ...not_applied } },
    { failure: { code: 'timeout', ...not_applied } }
  ])
})

test('a callback that throws does not block other callbacks or close', () => {
  const node = startNode()
  node.silent = true
  const events: string[] = []
  const cancelFirst = node.driver.call(mutate, { timeoutMs: 1_000 }, () => {
    cancelSecond()
    node.driver.close(() => events.push('closed'))
    throw new Error('from the callback')
  })
  const cancelSecond = node.driver.call(mutate, { timeoutMs: 1_000 }, () => events.push('second'))
  expect(cancelFirst).toThrow('from the callback')
  expect(events).toEqual([])
  node.run(10)
  expect(events).toEqual(['second', 'closed'])
})

test('10,000 calls that complete inside callbacks do not overflow the stack', () => {
  const { driver } = startNode()
  let count = 0
  const next = (): void => {
    if (++count < 10_000) driver.call(mutate, { timeoutMs: 1_000 }, next)()
  }
  next()
  expect([count, driver.inFlight]).toEqual([10_000, 0])
})
