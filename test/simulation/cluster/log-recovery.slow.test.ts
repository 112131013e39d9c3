import { expect, test } from 'vitest'
import type { Recovery } from '../../../src/core/recovery/recovery.ts'
import { longTest } from '../../long-test.ts'
import { RecoveryFixture } from '../harness/recovery-fixture.ts'
import { recordWith, spoilValue } from '../storage/log-damage.ts'

// `keymesh recover` combines disks whose logs are damaged.

const VALUES = Array.from({ length: 8 }, (_, i) => `<value ${i}>`)

/**
 * Three nodes that are killed `idleMs` after the writes. A second is enough for a flush. The first
 * node also flushes after the value `flushed`.
 */
function killedAfter(idleMs: number, flushed?: string): RecoveryFixture {
  const fixture = new RecoveryFixture(expect.getState().currentTestName ?? '', 3, 1)
  fixture.boot(1, 2, 3)
  const client = fixture.client(1, 2, 3)
  fixture.put(client, 'first', 'value')
  if (idleMs === 0)
    for (const { server } of fixture.nodes) if (server) server.services.flusher.tick = () => {}
  for (const value of VALUES) {
    fixture.put(client, value, value)
    if (value !== flushed) continue
    fixture.run(1_500)
    fixture.node(1).server?.services.flusher.flush(() => {})
    fixture.run(1_500)
  }
  fixture.run(Math.max(idleMs, 1_500))
  for (const node of fixture.nodes) node.kill()
  return fixture
}

function recover(fixture: RecoveryFixture, ...siblings: readonly number[]) {
  const recovery = fixture.recover(1, ...siblings) as Recovery
  if (recovery instanceof Error) throw recovery
  fixture.boot(1)
  const client = fixture.client(1)
  const isOutdated = recovery.partitions.some((one) => one.isOutdated || one.lost)
  return { isOutdated, values: VALUES.filter((value) => fixture.get(client, value) === value) }
}

test('logs with different damaged entries give all of them', () => {
  const fixture = killedAfter(0)
  for (const [i, value] of VALUES.entries()) spoilValue(fixture.node(1 + (i % 3)), value)
  expect(recover(fixture, 2, 3)).toEqual({ isOutdated: false, values: VALUES })
})

test('the state of one disk is continued with the last entry of another', () => {
  const fixture = killedAfter(0, VALUES[6])
  for (const number of [1, 2, 3]) spoilValue(fixture.node(number), VALUES[5] as string)
  spoilValue(fixture.node(1), VALUES[7] as string)
  expect(recover(fixture, 2, 3)).toEqual({ isOutdated: false, values: VALUES })
})

test('an entry without an intact copy ends its log, and is reported', () => {
  const fixture = killedAfter(0)
  for (const number of [1, 2, 3]) spoilValue(fixture.node(number), VALUES[5] as string)
  expect(recover(fixture, 2, 3)).toEqual({ isOutdated: true, values: VALUES.slice(0, 5) })
})

longTest('the state of a disk replaces its damaged entries', () => {
  const fixture = killedAfter(3_000)
  spoilValue(fixture.node(1), VALUES[2] as string)
  expect(recover(fixture)).toEqual({ isOutdated: false, values: VALUES })
})

test.each(['its end', 'everything'])(
  'a log that has lost %s leaves the state, with a report',
  (part) => {
    const fixture = killedAfter(3_000)
    const { disk } = fixture.node(1)
    const { name = '', offset = 0 } = recordWith(fixture.node(1), VALUES[2] as string) ?? {}
    const from = part === 'everything' ? 0 : offset
    disk.spoil(name, from, new Uint8Array(disk.size(name) - from))
    expect(recover(fixture)).toEqual({ isOutdated: true, values: VALUES })
  }
)
