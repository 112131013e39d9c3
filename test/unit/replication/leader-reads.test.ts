import { expect, test } from 'vitest'
import { utf8 } from '../../../src/protocol/bytes.ts'
import { type Answered, rejected } from '../../../src/replication/commands.ts'
import type { Encounters } from '../../../src/replication/intent-waits.ts'
import { StrongReads } from '../../../src/replication/leader-reads.ts'
import type { ReplicaShell } from '../../../src/replication/ports.ts'
import type { Replica } from '../../../src/replication/replica.ts'

// Goal: a read that met an intent is answered, whatever became of the replica while it was asked
// about the transaction. Method: a replica of which only what a read looks at is there.

type Answer = Parameters<Encounters['read']>[2]['answer']

test('an expired key is not waited for where nobody leads any more', () => {
  const answered: Answered[] = []
  const dirty: unknown[] = []
  let tell: Answer = () => {}
  const replica = {
    isLeader: true,
    notLeader: () => rejected('not_leader', 'it went'),
    time: { now: () => 1_000 },
    state: {
      time: 1_000,
      applied: { index: 7, term: 1 },
      read: () => undefined,
      quietSince: () => 0,
      transactions: { intentOn: () => ({}), holderOf: () => undefined }
    },
    encounters: {
      read: (_met: unknown, _asker: unknown, { answer }: { answer: Answer }) => {
        tell = answer
      }
    }
  }
  const shell = { dirty: (one: unknown) => dirty.push(one) }
  const reads = new StrongReads(replica as unknown as Replica, shell as unknown as ReplicaShell)
  reads.answer(utf8('k'), { respond: (one) => void answered.push(one), isOver: () => false })
  replica.isLeader = false
  tell({ value: utf8('v'), created: 3, revision: 3, expiresAt: 900 })
  expect(answered).toMatchObject([{ code: 'not_leader' }])
  expect(dirty).toEqual([])
})
