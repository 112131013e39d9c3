import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../src/base/protocol/partitioning.ts'
import type { KeyMesh } from '../../../src/client/api.ts'
import { dataKey } from '../../../src/core/state/row-keys.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { ONE_NODE, runProgram } from '../client/program.ts'
import { PARTITIONS, RecoveryFixture } from '../harness/recovery-fixture.ts'
import { WITH_HISTORY } from './history-fixture.ts'
import { damage, Fixture, KEYS, keyIn, keysIn, LARGE } from './repair-fixture.ts'
import { damageRow, storeKeyOf } from './row-damage.ts'

// Goal: a value without a reachable copy costs only itself, and can be replaced.

const KEY = keyIn(2)
const OTHERS = KEYS.filter((key) => key !== KEY)
const SIZES = [
  ['large', LARGE],
  ['small', 'small']
] as const

function restartDamaged(node: SimulatedNode): void {
  node.kill()
  damage(node, KEY)
  node.boot()
}

async function fill(kv: KeyMesh, value: string): Promise<void> {
  await kv.batch(OTHERS.map((key) => ({ put: key, value: 'first' })))
  await kv.put(KEY, value, { ttl: 3_600_000 })
}

test.each(SIZES)('one replica serves all but a %s value, and replaces it', async (seed, value) => {
  await runProgram(
    seed,
    { ...ONE_NODE, ...WITH_HISTORY },
    async ({ clients, cluster, runtime }) => {
      const [kv] = clients
      const node = cluster.nodes[0] as SimulatedNode
      await fill(kv, value)
      await runtime.sleep(3_000)
      const since = new Date(runtime.now() - 1_000)
      restartDamaged(node)
      await expect(kv.get(KEY)).rejects.toThrow(`the value of "${KEY}" is damaged`)
      await expect(kv.increment(KEY)).rejects.toThrow(`the value of "${KEY}" is damaged`)
      for (const key of OTHERS) expect(await kv.get(key)).toBe('first')
      for (const key of [...keysIn(2).slice(1), 'a', 'b', 'c', 'd', 'e'])
        await kv.put(key, 'second')
      await kv.put(KEY, 'new')
      node.kill()
      node.boot()
      expect(await kv.get(KEY)).toBe('new')
      for await (const change of kv.watch({ key: KEY, since, previous: true })) {
        if (change.type !== 'put') continue
        expect(change).toMatchObject({ value: 'new', previousLost: true })
        break
      }
      const past = await kv.snapshot({ at: since })
      await expect(past.get(KEY)).rejects.toThrow(
        `the value that "${KEY}" had at this moment is lost`
      )
      expect(await past.get(keyIn(2, 1))).toBe('first')
      expect(node.fault).toBeUndefined()
    }
  )
})

test('a committed put replaces a lost value, and the intact replica applies it alike', () => {
  const fixture = new Fixture(WITH_HISTORY)
  const away = fixture.nodes.find((node) => node !== fixture.leader) as SimulatedNode
  fixture.write([KEY], LARGE)
  for (const node of fixture.nodes) if (node !== away) damage(node, KEY)
  // The leader has yet to notice that a voter is down, so it proposes the put unread.
  away.kill()
  fixture.write([KEY], 'new')
  fixture.write(OTHERS, 'second')
  away.boot()
  expect(fixture.expectIntact()).toBe(0)
})

test('a deleted value file costs no snapshot, although its values are being overwritten', () => {
  const fixture = new Fixture()
  const node = fixture.nodes.find((one) => one !== fixture.leader) as SimulatedNode
  fixture.write(KEYS, LARGE)
  node.kill()
  for (const name of node.disk.list()) if (name.startsWith('value-')) node.disk.remove(name)
  fixture.write(KEYS.slice(0, 10), 'second')
  node.boot()
  expect(fixture.expectIntact()).toBe(0)
})

test.each(['value', 'key', 'lost'] as const)('a recovery drops only a damaged row: %s', (kind) => {
  const fixture = new RecoveryFixture(kind, 3, 1)
  const keys = Array.from({ length: 20 }, (_, i) => `k${i}`)
  fixture.boot(1, 2, 3)
  const old = fixture.client(1, 2, 3)
  for (const key of keys) fixture.put(old, key, 'old')
  fixture.run(2_000)
  for (const node of fixture.nodes) node.kill()
  const [node, partition] = [fixture.node(1), partitionOf(utf8('k0'), PARTITIONS)]
  damageRow(node, storeKeyOf(node, groupOfPartition(partition), dataKey(utf8('k0'))), kind)
  const dropped = { isComplete: kind !== 'lost' }
  const recovery = fixture.recover(1)
  if (recovery instanceof Error) throw recovery
  expect(recovery.partitions[partition]).toMatchObject({ lost: undefined, dropped })
  fixture.boot(1)
  const client = fixture.client(1)
  expect(keys.filter((key) => fixture.get(client, key) !== 'old')).toEqual(['k0'])
})
