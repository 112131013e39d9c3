import { expect, test } from 'vitest'
import { readKeyAt } from '../../../src/layers/moments/key-at-moment.ts'
import { cursorOf } from '../../support/backup/snapshot-fixture.ts'
import { keyIn } from '../../support/simulation/program.ts'
import { withHistory } from '../changes/fixture.ts'
import { logsOn } from '../logs/fixture.ts'

test('reading one key of the past judges its TTL then, and writes to one log only', () =>
  withHistory('key-at', async ({ clients: [kv], cluster, runtime }) => {
    const key = keyIn(2, 'k')
    await kv.put(key, 'old', { ttl: 5_000 })
    const at = await cursorOf(kv)
    await runtime.sleep(6_000)
    const expired = await cursorOf(kv)
    await kv.put(key, 'new')
    await runtime.sleep(2_000)
    const lastIndexes = () => cluster.nodes.flatMap(logsOn).map(({ raft }) => raft.status.lastIndex)
    const before = lastIndexes()
    const entry = await readKeyAt(kv, key, { at })
    expect(entry?.value).toBe('old')
    expect(entry?.expiresIn).toBeGreaterThan(4_000)
    expect(await readKeyAt(kv, key, { at: expired })).toBeUndefined()
    expect(lastIndexes().filter((index, i) => index !== before[i])).toHaveLength(1)
  }))
