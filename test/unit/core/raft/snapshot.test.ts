import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/platform/random.ts'
import { Raft } from '../../../../src/core/raft/raft.ts'
import { LogImage } from '../../../support/raft/disk.ts'
import { bytes, entry, idleLeader, SingleReplica, three, voters } from './single-replica.ts'

test('a failed snapshot is retried only after the follower replies', () => {
  const solo = idleLeader()
  for (let i = 0; i < 4; i++) solo.raft.propose(bytes(1))
  solo.sync()
  solo.acknowledge(2, 6)
  solo.takeSent()
  const snapshot = solo.raft.snapshotMetadataAt(5)
  if (snapshot === undefined) throw new Error('entry 5 is not in the log')
  solo.raft.step({ type: 'compact', snapshot })
  solo.disk.compact(snapshot)
  expect(solo.raft.status.firstIndex).toBe(6)
  const refusal = {
    type: 'append-reply',
    term: 2,
    rejected: true,
    hintIndex: 2,
    hintTerm: 2
  } as const
  solo.receive(3, { ...refusal, index: 6 })
  expect(solo.drain()?.snapshotsNeeded).toEqual([3])
  solo.receive(3, { type: 'heartbeat-reply', term: 2 })
  expect(solo.raft.ready()?.snapshotsNeeded ?? []).toEqual([])
  solo.raft.step({ type: 'snapshot-sent', to: 3, ok: false, index: 6 })
  solo.tick(1)
  expect(solo.drain()?.snapshotsNeeded ?? []).toEqual([])
  solo.receive(3, { type: 'heartbeat-reply', term: 2 })
  expect(solo.drain()?.snapshotsNeeded).toEqual([3])
  solo.raft.step({ type: 'snapshot-sent', to: 3, ok: true, index: 6 })
  solo.acknowledge(3, 6)
  solo.raft.propose(bytes(1))
  expect(solo.raft.progress(3)).toMatchObject({ state: 'replicate', match: 6 })
})

test('a snapshot replaces a log that does not match it', () => {
  const solo = new SingleReplica({ members: three, log: [1, 2, 2] })
  const snapshot = { index: 3, term: 3, configuration: { members: voters(2) } }
  solo.raft.step({ type: 'snapshot-received', from: 2, term: 4, snapshot })
  const ready = solo.drain()
  expect(ready).toMatchObject({ reset: snapshot, hardState: { term: 4, vote: 0 }, entries: [] })
  expect(solo.takeSent()).toMatchObject([
    { type: 'append-reply', to: 2, rejected: false, index: 3 }
  ])
  expect(solo.raft.status).toMatchObject({ firstIndex: 4, lastIndex: 3, commit: 3, leader: 2 })
  expect(solo.raft.status.configuration.members.length).toBe(2)
  solo.receive(2, {
    type: 'append',
    term: 4,
    previousIndex: 3,
    previousTerm: 3,
    commit: 4,
    entries: [entry(4, 4)]
  })
  solo.sync()
  expect(solo.committed.map((it) => it.index)).toEqual([4])
})

test('a snapshot that matches the log truncates nothing', () => {
  const solo = new SingleReplica({ members: three, log: [1, 2, 2] })
  const snapshot = { index: 3, term: 2, configuration: { members: three } }
  solo.raft.step({ type: 'snapshot-received', from: 2, term: 2, snapshot })
  expect(solo.drain()?.reset).toBe(undefined)
  expect(solo.raft.status).toMatchObject({ firstIndex: 2, lastIndex: 4, commit: 3 })
  solo.receive(2, { type: 'heartbeat', term: 2, commit: 4 })
  solo.sync()
  expect(solo.committed.map((it) => it.index)).toEqual([4])
  const older = { ...snapshot, index: 2, term: 1 }
  solo.raft.step({ type: 'snapshot-received', from: 2, term: 2, snapshot: older })
  expect(solo.drain()?.reset).toBe(undefined)
  expect(solo.raft.status.commit).toBe(4)
})

test('a replica starts in the snapshot term if its hard state is older', () => {
  const snapshot = { index: 9, term: 7, configuration: { members: three } }
  const disk = new LogImage({ term: 4, vote: 3 }, snapshot)
  const raft = new Raft(
    {
      group: 1,
      self: 1,
      random: seededRandom('reset'),
      electionTicks: 10,
      heartbeatTicks: 2,
      appendBytesMax: 1_000,
      inflightAppendsMax: 2,
      inflightBytesMax: 1_000,
      uncommittedBytesMax: 1_000,
      tailBytesMax: 1_000,
      preferred: false
    },
    disk.start(9, disk)
  )
  expect(raft.status).toMatchObject({ term: 7, lastIndex: 9 })
  expect(raft.ready()?.hardState).toEqual({ term: 7, vote: 0 })
})
