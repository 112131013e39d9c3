import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { LeaderReads } from '../../../../../src/core/replication/reads/leader-reads.ts'
import type { ReadIndex } from '../../../../../src/core/replication/reads/read-index.ts'
import type { Replica } from '../../../../../src/core/replication/replica.ts'
import { type ReplyContent, rejected } from '../../../../../src/core/replication/replies.ts'
import type { IntentWaits } from '../../../../../src/core/replication/two-phase-commit/intent-waits.ts'

// A read that found an intent gets a reply even if leadership is lost during the status query.

type Answer = Parameters<IntentWaits['read']>[2]['answer']

test('a former leader rejects the read of an expired key', () => {
  const replies: ReplyContent[] = []
  let timeCommits = 0
  let deliver: Answer = () => {}
  const replica = {
    isLeader: true,
    notLeader: () => rejected('not_leader', 'not the leader'),
    writes: { commitTime: () => void timeCommits++ },
    expiryHolds: { all: [] },
    clock: { now: () => 1_000 },
    tryRead: () => ({ applied: 7, get: () => ({ type: 'intent' }) }),
    state: { time: 1_000, transactions: { holderOf: () => undefined } },
    intentWaits: {
      read: (_conflict: unknown, _responder: unknown, { answer }: { answer: Answer }) => {
        deliver = answer
      }
    }
  }
  const reads = new LeaderReads(replica as unknown as Replica, {} as ReadIndex)
  reads.serve(utf8('k'), { respond: (one) => void replies.push(one), isExpired: () => false })
  replica.isLeader = false
  deliver({ value: utf8('v'), created: 3, revision: 3, expiresAt: 900 })
  expect(replies).toMatchObject([{ code: 'not_leader' }])
  expect(timeCommits).toBe(0)
})
