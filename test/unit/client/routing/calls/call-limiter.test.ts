import { expect, test } from 'vitest'
import { CallLimiter, type CallSlot } from '../../../../../src/client/routing/calls/call-limiter.ts'

function open(capacity: number, perGroupMin: number) {
  const limiter = new CallLimiter(capacity, perGroupMin)
  const started: string[] = []
  const slots = new Map<string, CallSlot>()
  const call = (name: string, group?: number): void => {
    const { waiting } = limiter
    const slot = limiter.acquire(group, () => started.push(name))
    slots.set(name, slot)
    if (limiter.waiting === waiting) started.push(name)
  }
  const release = (name: string): void => limiter.release(slots.get(name) as CallSlot)
  return { limiter, started, call, release }
}

test('a call does not overtake a queued call of its group', () => {
  const { limiter, started, call, release } = open(1, 2)
  call('stalled', 1)
  for (const name of ['a', 'b', 'c']) call(name, 2)
  for (const name of ['a', 'b']) release(name)
  call('d', 2)
  limiter.grantQueued()
  expect(started).toEqual(['stalled', 'a', 'b', 'c', 'd'])
})

test('a stalled group does not starve calls without a group', () => {
  const { limiter, started, call, release } = open(1, 1)
  call('stalled', 1)
  for (const name of ['a', 'b']) call(name)
  release('a')
  limiter.grantQueued()
  expect(started).toEqual(['stalled', 'a', 'b'])
})

test('groups that use their minimum do not keep a free slot from the oldest call', () => {
  const { limiter, started, call, release } = open(2, 1)
  for (const name of ['slow', 'quick', 'oldest']) call(name, 1)
  for (const name of ['a', 'b']) call(name, 2)
  release('quick')
  limiter.grantQueued()
  expect(started).toEqual(['slow', 'quick', 'a', 'oldest'])
  expect([limiter.holders, limiter.waiting]).toEqual([3, 1])
  for (const name of ['b', 'slow', 'a', 'oldest']) release(name)
  expect([limiter.holders, limiter.waiting]).toEqual([0, 0])
})
