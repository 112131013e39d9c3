import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { Session, type Ticket } from '../../../../../src/client/routing/calls/session.ts'

test('both session invariants hold for any order of begin and end', async () => {
  const groups = fc.uniqueArray(fc.nat(3), { minLength: 1 })
  const step = fc.tuple(fc.boolean(), groups, fc.nat(9))
  const property = fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
    const session = new Session(seededRandom('one'))
    const commands: {
      readonly seq: number
      readonly group: number
      readonly knownApplied: number
    }[] = []
    const live = new Map<number, Ticket>()
    let count = 0
    let known = 0
    const firstIn = (group: number): number => {
      const there = [...live.values()].filter((ticket) => ticket.groups.includes(group))
      return Math.min(...there.map(({ seq }) => seq))
    }
    for (const [isBegin, groups, pick] of steps) {
      known += pick
      if (!isBegin) {
        const ended = [...live.values()][pick % Math.max(1, live.size)]
        if (ended !== undefined) session.end(ended)
        live.delete(ended?.seq ?? 0)
        continue
      }
      const ticket = session.begin(groups)
      expect(ticket.seq).toBe(++count)
      live.set(ticket.seq, ticket)
      expect(ticket.ackedUpTo).toBe(Math.min(...groups.map(firstIn)) - 1)
      for (const group of groups) {
        const knownApplied = session.knownApplied(ticket, group, known)
        expect(knownApplied).toBeLessThanOrEqual(known)
        for (const earlier of commands) {
          if (earlier.group !== group || earlier.seq < firstIn(group)) continue
          expect(knownApplied).toBeLessThanOrEqual(earlier.knownApplied)
        }
        commands.push({ seq: ticket.seq, group, knownApplied })
      }
    }
  })
  await fc.assert(property)
})

test('without live tickets, knownApplied is the latest index', () => {
  const session = new Session(seededRandom('two'))
  const begin = (group: number, known: number): readonly [Ticket, knownApplied: number] => {
    const ticket = session.begin([group])
    return [ticket, session.knownApplied(ticket, group, known)]
  }
  const [first, of10] = begin(1, 10)
  const [second, of20] = begin(1, 20)
  expect([of10, of20, begin(2, 20)[1]]).toEqual([10, 10, 20])
  session.end(first)
  session.end(second)
  const [fourth, of30] = begin(1, 30)
  expect([fourth.ackedUpTo, of30]).toEqual([3, 30])
  expect(session.id).toMatch(/^[0-9a-f]{32}$/)
})

test('a live ticket in one group does not block acknowledgements in others', () => {
  const session = new Session(seededRandom('three'))
  session.begin([1])
  for (let i = 0; i < 5; i++) session.end(session.begin([2]))
  expect(session.begin([2]).ackedUpTo).toBe(6)
  expect(session.begin([1]).ackedUpTo).toBe(0)
  expect(session.begin([1, 3]).ackedUpTo).toBe(0)
})
