import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { ScanStream } from '../../../src/client/operations/scans/scan.ts'
import { batchesOf } from '../../../src/layers/moments/scan-batches.ts'
import { simulate } from '../../../src/testing/index.ts'

const SCAN = { reverse: false, keysOnly: false, consistency: 'session' } as const
const span = spanOfPrefix(utf8('k'))

test('a scan marks leased keys only on request, also while transactions write them', async () => {
  await simulate({ seed: 1, partitions: 2 }, async ({ clients: [kv, writer] }) => {
    const marks = async (marksLeases: boolean) => {
      const query = { ...SCAN, span, groups: [1, 2], limit: undefined, marksLeases }
      const stream = new ScanStream(internalsOf(kv, '').context, query, { timeoutMs: 5_000 })
      const found: unknown[] = []
      for await (const entries of batchesOf(stream, undefined))
        found.push(...entries.map(({ isLeased }) => isLeased))
      return found
    }
    await kv.put('k1', 0, { lease: await kv.lock('k1') })
    await kv.put('k2', 0)
    expect(await marks(false)).toEqual([undefined, undefined])
    let written = 0
    const write = async (): Promise<void> => {
      for (; written < 5; written++) {
        // With a range, the commit has two phases, between which the key is read alone.
        await writer.transaction(async (tx) => {
          await tx.scan({ prefix: 'other' }).next()
          tx.increment('k1')
        })
      }
    }
    const writing = write()
    while (written < 5) expect(await marks(true)).toEqual([true, undefined])
    await writing
  })
})
