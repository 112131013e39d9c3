import process from 'node:process'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, test } from 'vitest'
import type * as NodeModule from '../../../src/node/index.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

const { createNode } = (await import(
  new URL('../../../dist/node/index.js', import.meta.url).href
)) as typeof NodeModule

type Client = Awaited<ReturnType<typeof createNode>>['kv']

setFlagsFromString('--expose-gc')
const gc = runInNewContext('gc') as () => void

const ROUNDS = 2_500
const HOT_VALUE = 'h'.repeat(3_500)
/** Together they fill a block of a slab in each round. */
const HOT_KEYS = Array.from({ length: 18 }, (_, i) => `{a}hot${i}`)

const LASTING_WRITES: Record<string, (kv: Client, name: string) => Promise<unknown>> = {
  'new keys': (kv, name) => kv.put(name, 'small'),
  'keys with a ttl': (kv, name) => kv.put(name, 'small', { ttl: 600_000 }),
  'released locks': async (kv, name) => (await kv.lock(name)).release()
}

function liveMiB(): number {
  // Buffers are freed in the background. The second collection waits for that.
  gc()
  gc()
  return process.memoryUsage().arrayBuffers / 2 ** 20
}

test('small writes do not keep the overwritten values of another partition in memory', async () => {
  await using sandbox = new NodeSandbox()
  const listen = ['/ip4/127.0.0.1/tcp/0']
  const options = { listen, http: 'off', data: sandbox.directory, bootstrap: true, partitions: 16 }
  const node = await createNode(options)
  await node.ready
  for (const [kind, write] of Object.entries(LASTING_WRITES)) {
    for (let round = 0; round < ROUNDS; round++) {
      const overwrites = HOT_KEYS.map((key) => node.kv.put(key, HOT_VALUE))
      await Promise.all([...overwrites, write(node.kv, `${kind} ${round}`)])
    }
    // Each kind overwrites 150 MiB. The watch history and the record cache keep at most 100 MiB.
    expect.soft(liveMiB(), `MiB after ${kind}`).toBeLessThan(140)
  }
  await node.stop()
}, 180_000)
