import { expect, test } from 'vitest'
import { Rounds } from '../../../../src/base/platform/rounds.ts'

function fixture(defer?: (begin: () => void) => void) {
  const rounds = new Rounds<string, string>(defer)
  const begun: { waiters: Set<string>; end: () => void }[] = []
  return {
    rounds,
    join: (key: string, name: string) =>
      rounds.join(key, name, (waiters, end) => begun.push({ waiters, end })),
    end: (round: number) => begun[round]?.end(),
    begun: () => begun.map(({ waiters }) => [...waiters].join(''))
  }
}

test('a caller never joins a round that has begun', () => {
  const { rounds, join, end, begun } = fixture()
  for (const name of 'abc') join('key', name)
  join('other', 'x')
  expect(begun()).toEqual(['a', 'x'])
  end(0)
  join('key', 'd')
  expect(begun()).toEqual(['a', 'x', 'bc'])
  end(2)
  end(3)
  expect(begun()).toEqual(['a', 'x', 'bc', 'd'])
  expect(rounds.waiting('key')).toBeUndefined()
})

test('callers join a deferred round until it begins', () => {
  const deferred: (() => void)[] = []
  const { join, end, begun } = fixture((begin) => deferred.push(begin))
  for (const name of 'ab') join('key', name)
  deferred.shift()?.()
  join('key', 'c')
  end(0)
  join('key', 'd')
  deferred.shift()?.()
  expect(begun()).toEqual(['ab', 'cd'])
})

test('no round begins for waiters that have left', () => {
  const { rounds, join, end, begun } = fixture()
  join('key', 'a')
  join('key', 'b').delete('b')
  end(0)
  expect(begun()).toEqual(['a'])
  expect(rounds.waiting('key')).toBeUndefined()
})
