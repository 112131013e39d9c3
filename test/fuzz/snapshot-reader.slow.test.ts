import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { Malformed, utf8 } from '../../src/base/protocol/bytes.ts'
import { encodeCommand } from '../../src/base/protocol/commands/command.ts'
import {
  decodeStatePage,
  encodeStatePage,
  type StateEntry
} from '../../src/base/protocol/links/node-messages.ts'
import { decodeConfiguration, encodeSnapshotMetadata } from '../../src/core/raft/codec.ts'
import { decodeManifest } from '../../src/core/replication/snapshots/manifest.ts'
import { SnapshotReceiver } from '../../src/core/replication/snapshots/snapshot-receiver.ts'
import { encodeBody } from '../../src/core/state/log/log-entry.ts'
import {
  LOCK_PREFIX,
  SESSION_PREFIX,
  TRANSACTION_PREFIX
} from '../../src/core/state/rows/row-keys.ts'
import { IntegrityCheck } from '../../src/core/state/saved-state/integrity-check.ts'
import { loadSavedState } from '../../src/core/state/saved-state/meta.ts'
import { StateMachine } from '../../src/core/state/state-machine.ts'
import type { SnapshotWriter } from '../../src/core/storage/write-back-cache.ts'
import { longTest } from '../long-test.ts'
import { scaled } from '../scale.ts'
import { MapTable } from '../support/state/fixture.ts'
import { byteCorruption } from './corruption.ts'
import { forgedState } from './forged-state.ts'
import { fuzz, isReplay } from './fuzz.ts'

// The snapshot receiver must accept or reject any page without crashing or allocating more than it
// was sent. Every state that it accepts must be usable.

const pages = forgedState.map((entries) => encodeStatePage(entries))
const corruptedPage = fc
  .tuple(pages, fc.array(byteCorruption, { maxLength: 3 }))
  .map(([page, changes]) => changes.reduce((bytes, change) => change(bytes), page))

/** Returns the result of `read`, or undefined if it throws Malformed. */
function attempt<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch (error) {
    expect(error).toBeInstanceOf(Malformed)
    return undefined
  }
}

test('decoding any page returns entries or throws Malformed', async () => {
  await fuzz(
    scaled(300, 1_500),
    fc.property(fc.oneof(corruptedPage, fc.uint8Array()), (bytes) => {
      const entries = attempt(() => decodeStatePage(bytes))
      if (entries === undefined) return
      const kept = entries.reduce((sum, [key, value]) => sum + key.length + value.length, 0)
      expect(kept).toBeLessThanOrEqual(bytes.length)
      expect(decodeStatePage(encodeStatePage(entries))).toEqual(entries)
    })
  )
})

test('a huge entry count in an empty page allocates little memory', () => {
  const before = process.memoryUsage().heapUsed
  for (let i = 0; i < 1_000; i++) {
    expect(() => decodeStatePage(Uint8Array.of(0xff, 0xff, 0xff, 0xff, 0xff, 0x7f))).toThrow(
      Malformed
    )
  }
  expect(process.memoryUsage().heapUsed - before).toBeLessThan(16 * 1024 * 1024)
})

const CONFIGURATION = { members: [{ replica: 1, node: 'node1', voter: true }] }
const METADATA = { index: 1_000, term: 1, configuration: CONFIGURATION }
/** Late enough for all idempotency keys to have expired. */
const LATE_MS = 1_800_000_000_000
const LATE = encodeBody(LATE_MS, [
  encodeCommand({
    session: 'ab'.repeat(16),
    seq: 1,
    ackedUpTo: 0,
    knownApplied: METADATA.index,
    operation: { type: 'put', key: utf8('a'), value: utf8('b') }
  })
])

/** Aborts or resolves every transaction that has a record or a part in `state`. */
function endAll(state: StateMachine): void {
  const { transactions } = state
  const records = [...transactions.records()].map(({ id }) => id)
  const parts = [...transactions.parts()].map(({ ref }) => ref)
  const numbers = { ackedUpTo: 0, knownApplied: 0 }
  const commands = [
    ...records.map((id) => {
      return {
        ...id,
        ...numbers,
        operation: { type: 'abort', why: 'ended', knownApplied: 0 }
      } as const
    }),
    ...parts.map(({ session, seq }, i) => {
      const operation = { type: 'resolve', committed: i % 2 === 0 } as const
      return { session, seq, ...numbers, operation }
    }),
    ...records.map((id) => {
      return { ...id, ...numbers, operation: { type: 'forget', transactions: [id] } } as const
    })
  ]
  state.apply(METADATA.index + 1, 1, encodeBody(LATE_MS, commands.map(encodeCommand)))
  expect(transactions.counts).toEqual({ parts: 0, records: 0 })
}

/** Sends `bytes` as the only page. Returns the records if the snapshot is accepted. */
function receivePage(bytes: Uint8Array): readonly StateEntry[] | undefined {
  let kept: readonly StateEntry[] = []
  let ended: 'complete' | 'damaged' | undefined
  const into: SnapshotWriter = {
    put: (entries, done) => {
      kept = entries.map(([key, value]) => [key, value])
      done(undefined)
    },
    finish: (_, done) => done(undefined),
    abort: () => {}
  }
  const bound = {
    group: 1,
    from: 1,
    to: 2,
    term: 1,
    transfer: 1,
    metadata: encodeSnapshotMetadata(METADATA)
  }
  const chunk = { ...bound, sequence: 0, last: true }
  const receiver = new SnapshotReceiver(chunk, decodeManifest(1, bound.metadata), into, {
    acknowledge: () => {},
    onComplete: () => {
      ended = 'complete'
    },
    takeSpace: () => true,
    onVerified: () => expect.unreachable(),
    onDamaged: () => {
      ended = 'damaged'
    },
    onFault: (fault) => {
      throw fault
    }
  })
  attempt(() => receiver.receive({ ...chunk, page: bytes }))
  return ended === 'complete' ? kept : undefined
}

longTest('an accepted snapshot can be opened, read and written', async () => {
  let acceptedCount = 0
  await fuzz(
    800,
    fc.property(fc.oneof({ weight: 3, arbitrary: pages }, corruptedPage), (bytes) => {
      const records = receivePage(bytes)
      if (records === undefined) return
      acceptedCount++
      const table = new MapTable()
      for (const [key, value] of records) table.set(key, value)
      const { meta } = table.saved()
      const state = new StateMachine({ group: 1, table }, table.saved())
      expect(state.applied).toEqual({ index: METADATA.index, term: METADATA.term })
      decodeConfiguration(state.configuration)
      for (const key of ['a', 'b', 'c', 'd']) state.read(utf8(key))
      endAll(state)
      const answers = state.apply(METADATA.index + 2, 1, LATE)
      expect(answers).toMatchObject([{ type: 'result', result: { type: 'written' } }])
      expect(Number.isSafeInteger(state.read(utf8('a'))?.revision)).toBe(true)
      state.prepareFlush()
      expect(meta?.index).toBe(METADATA.index)
    })
  )
  if (!isReplay) expect(acceptedCount).toBeGreaterThan(50)
})

test('checking and loading arbitrary records throws only Malformed', async () => {
  const entry = fc.tuple(
    fc.oneof(fc.uint8Array({ maxLength: 20 }), fc.constantFrom(...'mcskiqt').map(utf8)),
    fc.uint8Array({ maxLength: 60 })
  )
  await fuzz(
    scaled(300, 1_500),
    fc.property(fc.oneof(forgedState, fc.array(entry, { maxLength: 5 })), (entries) => {
      attempt(() => {
        const check = new IntegrityCheck()
        for (const [key, value] of entries) check.add(key, value)
        return check.finish()
      })
      const under = (prefix: Uint8Array) => entries.filter(([key]) => key[0] === prefix[0])
      const rows = {
        sessions: under(SESSION_PREFIX),
        transactions: under(TRANSACTION_PREFIX),
        locks: under(LOCK_PREFIX)
      }
      const meta = entries.find(([key]) => key[0] === 'm'.charCodeAt(0))
      attempt(() => loadSavedState(meta?.[1], rows))
    })
  )
})
