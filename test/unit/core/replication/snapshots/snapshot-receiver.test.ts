import { expect, test } from 'vitest'
import { compareBytes } from '../../../../../src/base/protocol/bytes.ts'
import {
  encodeStatePage,
  type StateEntry
} from '../../../../../src/base/protocol/links/node-messages.ts'
import { encodeConfiguration, encodeSnapshotMetadata } from '../../../../../src/core/raft/codec.ts'
import type { SnapshotMetadata } from '../../../../../src/core/raft/types.ts'
import { decodeManifest } from '../../../../../src/core/replication/snapshots/manifest.ts'
import { SnapshotReceiver } from '../../../../../src/core/replication/snapshots/snapshot-receiver.ts'
import type { SnapshotWriter } from '../../../../../src/core/storage/write-back-cache.ts'
import { Runner } from '../../../../support/state/fixture.ts'

// A snapshot is accepted only if its records are exactly those of one flush.

const CONFIGURATION = { members: [{ replica: 1, node: 'n', voter: true }] }
const METADATA = { index: 3, term: 1, configuration: CONFIGURATION }

function records(): StateEntry[] {
  const fixture = new Runner()
  for (const key of ['a', 'b', 'c']) fixture.put(key, key.repeat(50))
  fixture.machine.setConfiguration(encodeConfiguration(CONFIGURATION), 0)
  fixture.machine.prepareFlush()
  return [...fixture.table.records.values()].sort(([a], [b]) => compareBytes(a, b))
}

/** Feeds `pages` to a receiver with synchronous writes and returns its callbacks in order. */
function receive(
  pages: readonly (readonly StateEntry[])[],
  metadata: SnapshotMetadata = METADATA
): readonly string[] {
  const events: string[] = []
  const writer: SnapshotWriter = {
    put: (_, done) => done(undefined),
    finish: (_, done) => done(undefined),
    abort: () => events.push('abort')
  }
  const encoded = encodeSnapshotMetadata(metadata)
  const header = { group: 1, from: 1, to: 2, term: 1, transfer: 1, metadata: encoded }
  const first = { ...header, sequence: 0, last: pages.length === 1 }
  const receiver = new SnapshotReceiver(first, decodeManifest(1, encoded), writer, {
    acknowledge: (next) => events.push(`ack ${next}`),
    onComplete: () => events.push('complete'),
    takeSpace: () => true,
    onVerified: () => expect.unreachable(),
    onDamaged: () => events.push('damaged'),
    onFault: () => events.push('fault')
  })
  for (const [sequence, entries] of pages.entries()) {
    const last = sequence === pages.length - 1
    const chunk = { ...header, sequence, last, page: encodeStatePage(entries) }
    receiver.receive(chunk)
    // A duplicate chunk must not be counted twice.
    if (!last) receiver.receive(chunk)
  }
  return events
}

test('a snapshot with all records of one flush completes', () => {
  const all = records()
  expect(receive([all])).toEqual(['complete'])
  const [first, ...rest] = all
  expect(receive([[first as StateEntry], rest, []])).toEqual([
    'ack 1',
    'ack 1',
    'ack 2',
    'ack 2',
    'complete'
  ])
})

test('a missing, duplicate or corrupt record fails the snapshot', () => {
  const all = records()
  for (const [i, [key, value]] of all.entries()) {
    const garbled = value.with(value.length - 1, (value.at(-1) as number) ^ 1)
    expect(receive([all.toSpliced(i, 1)]), `without ${i}`).toEqual(['abort', 'damaged'])
    expect(receive([all.with(i, [key, garbled])]), `garbled ${i}`).toEqual(['abort', 'damaged'])
  }
  expect(receive([[...all, all[0] as StateEntry]])).toEqual(['abort', 'damaged'])
})

test('the rows may come in any order, but none in the place of another', () => {
  const all = records()
  expect(receive([all.toReversed()])).toEqual(['complete'])
  for (const i of all.keys())
    for (const other of all.toSpliced(i, 1))
      expect(receive([all.with(i, other)])).toEqual(['abort', 'damaged'])
})

test('a wrong index or term fails the snapshot', () => {
  const all = records()
  expect(receive([all], { ...METADATA, index: 4 })).toEqual(['abort', 'damaged'])
  expect(receive([all], { ...METADATA, term: 2 })).toEqual(['abort', 'damaged'])
})

test('a snapshot aborted during its last write does not complete', () => {
  const events: string[] = []
  let written = (): void => {}
  const writer: SnapshotWriter = {
    put: (_, done) => {
      written = () => done(undefined)
    },
    finish: (_, done) => done(undefined),
    abort: () => events.push('abort')
  }
  const header = {
    group: 1,
    from: 1,
    to: 2,
    term: 1,
    transfer: 1,
    metadata: encodeSnapshotMetadata(METADATA)
  }
  const chunk = { ...header, sequence: 0, last: true }
  const receiver = new SnapshotReceiver(chunk, decodeManifest(1, header.metadata), writer, {
    acknowledge: () => events.push('ack'),
    onComplete: () => events.push('complete'),
    takeSpace: () => true,
    onVerified: () => expect.unreachable(),
    onDamaged: () => events.push('damaged'),
    onFault: () => events.push('fault')
  })
  receiver.receive({ ...chunk, page: encodeStatePage(records()) })
  receiver.abort()
  written()
  expect(events).toEqual(['abort'])
})
