import { expect, test } from 'vitest'
import { HOUR_MS, setHistory } from '../../support/backup/snapshot-fixture.ts'
import type { Program } from '../../support/simulation/program.ts'
import { withHistory } from '../changes/fixture.ts'

const isErasing = ({ cluster }: Program): boolean =>
  cluster.nodes.some(({ server }) => server?.services.erasure.isPending)

test('a history that is turned on again does not record keys that had expired before', () =>
  withHistory('erase-expired', async (program) => {
    const { clients, cluster, runtime } = program
    const [kv] = clients
    // Sweeping this many keys takes several ticks.
    for (const tag of 'ab')
      await kv.batch(
        Array.from({ length: 1_000 }, (_, i) => ({ put: `{${tag}}${i}`, value: i, ttl: 1_000 }))
      )
    await runtime.sleep(1_000)
    await setHistory(kv, 0)
    await setHistory(kv, HOUR_MS)
    await runtime.sleep(10_000)
    expect(isErasing(program)).toBe(false)
    const replicas = [...(cluster.nodes[0]?.server?.nodeReplicas.replicas() ?? [])]
    const states = replicas.filter(({ group }) => group > 0).map(({ state }) => state)
    expect(
      states.map(({ keyCount, history }) => [keyCount, history.isRecording, history.bytes])
    ).toEqual(Array(4).fill([0, true, 0]))
  }))

test('an erasure waits for a snapshot that holds a deleted value', () =>
  withHistory('erase-snapshot', async (program) => {
    const [kv] = program.clients
    await kv.put('secret', 1)
    const snapshot = await kv.snapshot()
    await kv.delete('secret')
    await setHistory(kv, 0)
    await program.runtime.sleep(10_000)
    expect(isErasing(program)).toBe(true)
    await snapshot.close()
    await program.runtime.sleep(10_000)
    expect(isErasing(program)).toBe(false)
  }))
