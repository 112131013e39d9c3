import { expect, test } from 'vitest'
import { FRAME } from '../../../../src/base/protocol/links/frame.ts'
import { Parts } from '../../../../src/core/runtime/part.ts'

function startParts() {
  const node = { stopping: false, closed: false }
  const parts = new Parts({ isStopping: () => node.stopping, isClosed: () => node.closed })
  const calls: string[] = []
  const ticksAt = (now: number): string => {
    parts.tick(now, 0)
    return calls.splice(0).join()
  }
  return { node, parts, ticksAt, record: (name: string) => () => calls.push(name) }
}

test('parts tick in order, at their intervals, and some only until the node stops', () => {
  const { node, parts, ticksAt, record } = startParts()
  parts.add({ everyMs: 250, tick: record('rare') })
  parts.add({ onlyWhileServing: true, tick: record('serving') })
  parts.add({ tick: record('always') })
  expect([0, 200, 300].map(ticksAt)).toEqual([
    'rare,serving,always',
    'serving,always',
    'rare,serving,always'
  ])
  node.stopping = true
  expect([500, 600].map(ticksAt)).toEqual(['always', 'rare,always'])
})

test('no further part ticks once one has closed the node', () => {
  const { node, parts, ticksAt, record } = startParts()
  parts.add({ tick: record('first') })
  parts.add({ tick: () => Object.assign(node, { closed: true }) })
  parts.add({ tick: record('last') })
  expect(ticksAt(0)).toBe('first')
})

test('each kind of frame has at most one part', () => {
  const { parts } = startParts()
  const status = (): void => {}
  parts.add({ frames: { status } })
  expect([parts.handlerOf(FRAME.status), parts.handlerOf(FRAME.map)]).toEqual([status, undefined])
  expect(() => parts.add({ frames: { status } })).toThrow('two parts handle "status" frames')
})
