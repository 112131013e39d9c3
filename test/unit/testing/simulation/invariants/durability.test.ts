import { expect, test } from 'vitest'
import { openIdentity, saveIdentity } from '../../../../../src/core/mesh/identity/identity.ts'
import { UNKNOWN_INDEX, UNKNOWN_LOSS } from '../../../../../src/core/raft/loss.ts'
import type { Message } from '../../../../../src/core/raft/types.ts'
import { type NodeLog, openLog } from '../../../../../src/core/storage/log/log.ts'
import { segmentName } from '../../../../../src/core/storage/log/log-segments.ts'
import { valueFileName } from '../../../../../src/core/storage/values/value-files.ts'
import { SimulatedDisk } from '../../../../../src/testing/simulation/disk.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'
import { SimulatedStore } from '../../../../../src/testing/simulation/state-store.ts'
import { DurabilityInvariants } from '../../../../support/simulation/invariants/durability.ts'
import { MembershipInvariants } from '../../../../support/simulation/invariants/members.ts'

// Goal: the invariant treats exactly the synced data as durable. Method: use the real log on a
// simulated disk, and send messages before and after its syncs.

const configuration = {
  members: [
    { replica: 1, node: 'a', voter: true },
    { replica: 2, node: 'b', voter: true },
    { replica: 3, node: 'c', voter: true }
  ]
}
const entry = (index: number, term = 1) =>
  ({ index, term, kind: 'command', data: new Uint8Array(100) }) as const

interface Fixture {
  readonly sim: Simulator
  readonly log: NodeLog
  readonly invariants: DurabilityInvariants
  readonly disk: SimulatedDisk
  sync(): void
  /** Records durably whether any record of the log may be lost. */
  saveLoss(isLost: boolean): void
  /** Makes the invariants read the disk again, as after a restart. */
  reopen(): void
}

function setUp(segmentBytes = 64 * 1024): Fixture {
  const sim = new Simulator('durability')
  const disk = new SimulatedDisk(sim, 'a')
  const store = new SimulatedStore(sim, 'a')
  const process = sim.spawn('life')
  disk.attach(process)
  store.attach(process)
  const identity = openIdentity(disk, 'a', sim.random)
  const log = openLog(disk, { segmentBytes })
  const invariants = new DurabilityInvariants()
  const reopen = (): void => invariants.onOpened({ name: 'a', disk, store })
  reopen()
  const saveLoss = (isLost: boolean): void => {
    saveIdentity(disk, {
      ...identity,
      lostRecords: isLost ? [[1, 1, UNKNOWN_INDEX, 0]] : undefined
    })
  }
  const sync = (): void => {
    log.commit(() => {})
    sim.runUntil(sim.now + 100)
  }
  log.create(1, 1, { index: 1, term: 1, configuration }, { term: 1, vote: 0 })
  sync()
  return { sim, log, invariants, disk, sync, saveLoss, reopen }
}

const vote = (to: number, term: number): Message => ({
  type: 'vote-reply',
  from: 1,
  to,
  term,
  rejected: false
})

function acknowledged({ invariants }: Fixture, index: number, term = 1): () => void {
  const hints = { hintIndex: 0, hintTerm: 0 }
  const reply = { type: 'append-reply', from: 1, to: 2, term, rejected: false, index } as const
  const message: Message = { ...reply, ...hints }
  const none = { reset: undefined, hardState: undefined, entries: [], committed: [] }
  const ready = { ...none, snapshotsNeeded: [], messages: [], messagesAfterPersist: [message] }
  invariants.onReady(ready, () => term)
  return () => invariants.onSend('a', 1, message)
}

test('a vote must be synced and unique in its term', () => {
  const { log, invariants, sync } = setUp()
  log.setHardState(1, { term: 5, vote: 2 })
  log.commit(() => {})
  expect(() => invariants.onSend('a', 1, vote(2, 5))).toThrow(/its disk has term 1/)
  sync()
  invariants.onSend('a', 1, vote(2, 5))
  log.setHardState(1, { term: 5, vote: 3 })
  sync()
  expect(() => invariants.onSend('a', 1, vote(3, 5))).toThrow(
    /votes twice in term 5: for 2 and for 3/
  )
  log.setHardState(1, { term: 6, vote: 1 })
  sync()
  const request = { type: 'vote', from: 1, to: 3, term: 6, lastIndex: 1, lastTerm: 1 } as const
  invariants.onSend('a', 1, { ...request, transfer: false })
  expect(() => invariants.onSend('a', 1, vote(3, 6))).toThrow(
    /votes twice in term 6: for 1 and for 3/
  )
})

test('acknowledged entries must be synced', () => {
  const fixture = setUp()
  fixture.log.append(1, [entry(2), entry(3)])
  fixture.log.commit(() => {})
  expect(acknowledged(fixture, 3)).toThrow(/acknowledges entry 3 of term 1, .* entries up to 1/)
  fixture.sync()
  acknowledged(fixture, 3)()
  expect(acknowledged(fixture, 3, 2)).toThrow(/acknowledges entry 3 of term 2/)
  expect(acknowledged(fixture, 4)).toThrow(/entries up to 3/)
})

test('overwritten entries are not durable', () => {
  const fixture = setUp()
  fixture.log.append(1, [entry(2), entry(3), entry(4)])
  fixture.log.append(1, [entry(3, 2)])
  fixture.sync()
  acknowledged(fixture, 3, 2)()
  expect(acknowledged(fixture, 4)).toThrow(/entries up to 3/)
})

test('the bytes of a failed sync are not durable after a later sync', () => {
  const fixture = setUp()
  fixture.log.append(1, [entry(2)])
  fixture.disk.failNextSync()
  fixture.sync()
  const { disk, sim } = fixture
  const file = disk.open(segmentName(1))
  file.sync(() => {})
  sim.runUntil(sim.now + 100)
  expect(acknowledged(fixture, 2)).toThrow(/entries up to 1/)
})

test('follows the log across segments', () => {
  const fixture = setUp(300)
  const { log, sync } = fixture
  for (let i = 2; i < 20; i++) {
    log.append(1, [entry(i)])
    sync()
    if (i % 5 === 0) acknowledged(fixture, i)()
  }
  committed(fixture, 19)()
  expect(committed(fixture, 20)).toThrow(/0 of 1/)
})

test('detects a compaction before the state is in the store', () => {
  const fixture = setUp()
  fixture.log.append(1, [entry(2), entry(3)])
  fixture.log.compact(1, { index: 2, term: 1, configuration })
  fixture.sync()
  expect(acknowledged(fixture, 3)).toThrow(
    /a compacted its log to 2, but its store is flushed only up to index 0/
  )
})

test('a flipped bit excuses no compaction, even if another node has the entry', () => {
  const [fixture, other] = [setUp(), setUp()]
  const { invariants, disk, log } = fixture
  invariants.onOpened({ name: 'b', disk: other.disk, store: new SimulatedStore(other.sim, 'b') })
  other.log.append(1, [entry(2)])
  other.sync()
  disk.replace(valueFileName(1), Uint8Array.of(0))
  disk.flipBit(valueFileName(1), 0)
  log.append(1, [entry(2), entry(3)])
  log.compact(1, { index: 2, term: 1, configuration })
  fixture.sync()
  expect(acknowledged(fixture, 3)).toThrow(/a compacted its log to 2/)
})

test('detects a committed entry on a minority', () => {
  const { invariants } = setUp()
  const first = { group: 1, index: 1, term: 1, configurations: [configuration] }
  expect(() => invariants.checkDurable(first)).toThrow(
    /only 1 of 3 voters have it on disk \(missing on b, c\)/
  )
})

const ALONE = [{ members: configuration.members.slice(0, 1) }]

const committed =
  ({ invariants }: Fixture, index: number, term = 1) =>
  (): void =>
    invariants.checkDurable({ group: 1, index, term, configurations: ALONE })

/** Begins a new segment and deletes the older ones, with all their entries. */
function dropEntries({ log, disk, sync, reopen }: Fixture): void {
  log.rotate()
  sync()
  const segments = disk.list().filter((name) => name.endsWith('.segment'))
  for (const name of segments.slice(0, -1)) disk.remove(name)
  disk.settle(segments.at(-1) as string, 0)
  reopen()
}

/** The node loses the entries 2 and 3 to the simulator, and records a loss of unknown extent. */
function withSpoiledEntries(): Fixture {
  const fixture = setUp()
  fixture.log.append(1, [entry(2), entry(3)])
  fixture.sync()
  fixture.disk.spoil(segmentName(1), 0, new Uint8Array(100))
  fixture.saveLoss(true)
  dropEntries(fixture)
  return fixture
}

test('a recorded loss excuses only the entries that were durable when the log was spoiled', () => {
  const fixture = withSpoiledEntries()
  expect(fixture.invariants.has('a', 1, entry(3))).toBe(false)
  expect(committed(fixture, 3)).not.toThrow()
  expect(committed(fixture, 4)).toThrow(/0 of 1/)
  expect(committed(fixture, 3, 2)).toThrow(/0 of 1/)
})

test('spoiled entries are not excused without a recorded loss', () => {
  const fixture = withSpoiledEntries()
  fixture.saveLoss(false)
  expect(committed(fixture, 3)).toThrow(/0 of 1/)
})

test('an excuse ends when the log has the entries again, despite a recorded loss', () => {
  const fixture = withSpoiledEntries()
  fixture.log.append(1, [entry(2), entry(3)])
  fixture.sync()
  fixture.reopen()
  dropEntries(fixture)
  expect(committed(fixture, 3)).toThrow(/0 of 1/)
})

test('a node cannot renew an excuse by recording the loss again', () => {
  const fixture = withSpoiledEntries()
  fixture.saveLoss(false)
  fixture.reopen()
  fixture.saveLoss(true)
  expect(committed(fixture, 3)).toThrow(/0 of 1/)
})

test('the excuse for a term ends when the disk has it again, despite a recorded loss', () => {
  const fixture = setUp()
  const { log, disk, invariants, sync } = fixture
  const members = new MembershipInvariants(invariants)
  const saveTerm = (term: number): void => {
    log.setHardState(1, { term, vote: 0 })
    sync()
  }
  const startInTerm1 = (): void => {
    fixture.reopen()
    const raft = { loss: UNKNOWN_LOSS, currentTerm: 1, status: { firstIndex: 1 } }
    members.onOpened('a', { group: 1, id: 1, raft } as never)
  }
  saveTerm(5)
  members.onPromise(1, 1, 5)
  disk.spoil(segmentName(1), 0, new Uint8Array(100))
  fixture.saveLoss(true)
  saveTerm(1)
  dropEntries(fixture)
  expect(startInTerm1).not.toThrow()
  saveTerm(5)
  expect(startInTerm1).toThrow(/with a term below its earlier term 5/)
})

test('damaged rows excuse neither a vote nor an entry that the log lacks', () => {
  const { invariants } = setUp()
  invariants.markDiskLost('a', 'store')
  expect(invariants.has('a', 1, entry(2))).toBe(false)
  expect(() => invariants.onSend('a', 1, vote(2, 5))).toThrow('but its disk has term 1')
})
