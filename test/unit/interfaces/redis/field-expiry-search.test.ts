import { expect, test } from 'vitest'
import type { Replica } from '../../../../src/core/replication/replica.ts'
import type { RangePage } from '../../../../src/core/storage/cache/range-read.ts'
import { FieldExpirySearch } from '../../../../src/interfaces/redis/leader/field-expiry-search.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'

/** A leader with one page to search. */
function start() {
  const sim = new Simulator('search')
  const reads: ((page: RangePage) => void)[] = []
  const view = { range: (_: unknown, done: (page: RangePage) => void) => reads.push(done) }
  const replica = {
    isLeader: true,
    mayServe: true,
    hasView: true,
    term: 3,
    raft: { currentTerm: 3 },
    clock: { peek: () => 0 },
    state: {
      databases: { sectionsWithExpiringFields: [0] },
      barriers: { isSealed: false, seal: { epoch: 0 } }
    },
    tryRead: (): unknown => (replica.hasView ? view : undefined)
  }
  const nodeReplicas = { replicas: () => [replica as unknown as Replica] }
  const search = new FieldExpirySearch({ nodeReplicas, timers: sim.spawn('node').timers }, () => {})
  /** Returns whether a tick begins a search. */
  const searches = (hasViewAtEnd = true): boolean => {
    search.tick()
    const read = reads.pop()
    replica.hasView = hasViewAtEnd
    read?.({ entries: [], next: undefined })
    replica.hasView = true
    sim.runWhile(sim.now + 100, () => false)
    return read !== undefined
  }
  return { replica, searches }
}

test('a leader searches again in another log, even if that is in the same Raft term', () => {
  const { replica, searches } = start()
  expect([searches(), searches()]).toEqual([true, false])
  replica.term++
  expect(searches()).toBe(true)
})

test('a search is repeated if its page arrives during a chunked write', () => {
  const { searches } = start()
  expect([searches(false), searches(), searches()]).toEqual([true, true, false])
})
