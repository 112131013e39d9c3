import { expect, test } from 'vitest'
import { encodeCommand, type Operation } from '../../../../../src/base/protocol/commands/command.ts'
import type { Entry } from '../../../../../src/core/raft/types.ts'
import { mustDropAppend } from '../../../../../src/core/replication/writes/disk-space.ts'
import { storedByEntry } from '../../../../../src/core/replication/writes/write-cost.ts'
import { encodeBody } from '../../../../../src/core/state/log/log-entry.ts'

const DELETE: Operation = { type: 'delete', key: Uint8Array.of(1) }

function entryOf(operation: Operation): Entry {
  const session = '0'.repeat(32)
  const command = encodeCommand({ session, seq: 1, ackedUpTo: 0, knownApplied: 0, operation })
  return { index: 1, term: 1, kind: 'command', data: encodeBody(0, [command]) }
}

test('a delete stores nothing, unless it is so large that it comes in chunks', () => {
  const chunks = [new Uint8Array(1_000)]
  const head = { index: 0, counter: 0, time: 0, answers: [] }
  const large = entryOf({ type: 'store-chunks', ...head, chunks, onlyDeletes: true })
  expect(storedByEntry(entryOf(DELETE))).toBe(0)
  expect(storedByEntry(large)).toBeGreaterThan(1_000)
})

/** Whether a full follower drops a delete while the other follower has discarded its state. */
function dropsBesideDiscarded(): boolean {
  const nodes = ['leader', 'full', 'discarded']
  const members = nodes.map((node, i) => ({ node, replica: i + 1, voter: true }))
  const log = {
    group: 1,
    raft: { configuration: { members } },
    nodeOf: (replica: number) => nodes[replica - 1]
  }
  const diskSpace = {
    level: 'full',
    spareBytes: 1_000,
    levelOf: (node: string) => (node === 'full' ? 'full' : 'ok'),
    hasDiscarded: (node: string) => node === 'discarded'
  }
  const append = { type: 'append', from: 1, entries: [entryOf(DELETE)] }
  return mustDropAppend(
    ...([log, append, diskSpace] as unknown as Parameters<typeof mustDropAppend>)
  )
}

test('a full follower takes a delete if the other follower has no state', () => {
  expect(dropsBesideDiscarded()).toBe(false)
})
