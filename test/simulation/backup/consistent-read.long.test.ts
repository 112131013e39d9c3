import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { bytes } from '../../../src/client/codecs/codecs.ts'
import { backendOf, openKeyMesh } from '../../../src/client/keymesh.ts'
import { scanTarget } from '../../../src/client/keys/scan.ts'
import {
  readConsistently,
  TRANSACTION_KEYS_MAX
} from '../../../src/layers/moments/consistent-read.ts'
import { WHOLE_SCAN } from '../../../src/layers/moments/scan-batches.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { HOUR_MS, setHistory } from '../../support/backup/snapshot-fixture.ts'
import { rawOf } from '../../support/backup/stores-fixture.ts'
import { fill, requestChange, startCluster } from '../../support/simulation/cluster.ts'
import { setFreeBytes } from '../faults/disk-space.ts'
import { finish, routerOf } from './cluster-fixture.ts'

const partitions = 4

/** Reads one prefix after the other, as `keymesh sql` reads its tables. */
function read(kv: KeyMesh<Uint8Array>, prefixes: readonly string[], needsPages = false) {
  const { namespace } = internalsOf(kv, 'the test')
  return readConsistently(kv, {
    prefix: utf8(''),
    needsPages,
    onWarning: expect.unreachable,
    async load(view) {
      let [keys, sum] = [0, 0]
      for (const prefix of prefixes) {
        const query = { ...WHOLE_SCAN, ...scanTarget(namespace, { prefix }, partitions) }
        for await (const batch of await view.scan(query)) {
          keys += batch.length
          for (const { value } of batch) sum += Number(utf8Text(value))
        }
      }
      return { keys, sum }
    },
    use: (totals, { type }) => Promise.resolve({ ...totals, type })
  })
}

test.each([
  { padding: 0, history: 0, type: 'transaction' },
  { padding: TRANSACTION_KEYS_MAX, history: 0, type: 'cut' },
  { padding: 0, history: HOUR_MS, type: 'cut' }
])('no transfer is seen in part: %o', async ({ padding, history, type }) => {
  await simulate({ seed: 1, partitions, logs: 2 }, async ({ clients: [writer], cluster }) => {
    await setHistory(writer, history)
    const kv = await cluster.connect()
    await Promise.all(Array.from({ length: padding }, (_, i) => kv.put(`a/${i}`, 0)))
    const transfer = () =>
      writer.batch([
        { increment: 'a/x', by: -1 },
        { increment: 'b/y', by: 1 }
      ])
    await transfer()
    let isDone = false
    const writers = [1, 2].map(async () => {
      while (!isDone) await transfer()
    })
    for (let i = 0; i < 6; i++) {
      const totals = await read(rawOf(kv), ['a/', 'b/'], i % 2 === 0)
      expect(totals).toEqual({ keys: padding + 2, sum: 0, type })
    }
    isDone = true
    await Promise.all(writers)
  })
})

test.each([
  { keys: 10, historyMs: 0, type: 'transaction' },
  { keys: 10, historyMs: HOUR_MS, type: 'transaction' },
  { keys: TRANSACTION_KEYS_MAX + 1, historyMs: 0, type: 'live' }
])('a full disk can be read: %o', async ({ keys, historyMs, type }) => {
  const cluster = startCluster('full', 3, 0, { partitions })
  expect(requestChange(cluster, { type: 'set', settings: { historyMs } })).toBe('')
  fill(cluster, keys)
  for (const node of cluster.nodes) setFreeBytes(node, 1_000_000)
  cluster.run(5_000)
  const defaults = { timeoutMs: 5_000, consistency: 'strong', retryOverloaded: true } as const
  const kv = openKeyMesh(backendOf(routerOf(cluster)), defaults, bytes)
  expect(await finish(cluster, read(kv, ['k']))).toMatchObject({ keys, type })
})
