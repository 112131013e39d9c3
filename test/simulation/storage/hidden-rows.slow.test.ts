import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { dataKey } from '../../../src/core/state/rows/row-keys.ts'
import { KEY_INDEX_PREFIX, prefixRange } from '../../../src/core/storage/layout/store-keys.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { RecordingLogger } from '../../support/server/recording-logger.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { ONE_NODE, runProgram } from '../../support/simulation/program.ts'
import { serverOf } from '../logs/fixture.ts'
import { damage, Fixture, groupOf, KEYS, keyIn } from './repair-fixture.ts'
import { storeKeyOf } from './row-damage.ts'

// Goal: damage hides no key from a reader, and reveals none to the log.

const KEY = keyIn(2)

test('a scan over a damaged block of the key index is complete, and the index is rebuilt', () =>
  runProgram('index', ONE_NODE, async ({ clients: [kv], cluster, runtime }) => {
    const node = cluster.nodes[0] as SimulatedNode
    await kv.batch(KEYS.map((key) => ({ put: key, value: 1 })))
    await runtime.sleep(3_000)
    const entries = () => node.store.all(prefixRange(KEY_INDEX_PREFIX)).map(([key]) => key)
    node.store.hideBlock(entries().slice(10, 20))
    expect(await kv.count({ prefix: 'key' })).toBe(KEYS.length)
    await runtime.sleep(3_000)
    expect(entries()).toHaveLength(KEYS.length)
    expect(serverOf(node).services.cache.keyIndex.isComplete).toBe(true)
  }))

test('a get misses no hidden record', () => {
  const fixture = new Fixture()
  // The restart empties the caches.
  fixture.restartAll(() => {})
  fixture.cluster.run(5_000)
  const { leader } = fixture
  leader.store.hideBlock([storeKeyOf(leader, groupOf(KEY), dataKey(utf8(KEY)))])
  const { cache } = serverOf(leader).services
  expect(() => cache.table(groupOf(KEY)).get(dataKey(utf8(KEY)))).toThrow('is damaged')
  expect(fixture.expectIntact()).toBe(0)
})

test('the log has the hash of a lost key, and only the error of a scan has its name', () => {
  const logger = new RecordingLogger(true)
  const fixture = new Fixture({ logger })
  fixture.restartAll((node) => damage(node, KEY))
  fixture.cluster.run(15_000)
  const call = (operation: CallOperation): string =>
    JSON.stringify(
      awaitResult<CallOutcome>(fixture.cluster, (done) =>
        serverOf(fixture.leader).call(operation, { timeoutMs: 3_000 }, done)
      )
    )
  const scan = { start: utf8(''), end: undefined, reverse: false, keysOnly: true }
  const limits = { entriesMax: 100, bytesMax: 100_000 }
  const page = { kind: 'scan', group: groupOf(KEY), scan: { ...scan, ...limits } } as const
  expect(call({ ...page, consistency: 'strong' })).toContain(KEY)
  expect(call({ kind: 'get', key: utf8(KEY), consistency: 'strong' })).toContain(KEY)
  const { keyHash, reason } = logger.of('call').at(-1) ?? {}
  expect(reason).toContain('the value of "…" is damaged')
  expect(logger.of('keys quarantined')[0]).toMatchObject({ count: 1, keyHashes: keyHash })
  expect(JSON.stringify(logger.lines)).not.toContain(KEY)
})
