import { expect, test } from 'vitest'
import { CURSOR_KEY } from '../../../src/base/protocol/backup/standby.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../src/base/protocol/commands/command.ts'
import { sectionOf } from '../../../src/base/protocol/redis/databases.ts'
import { groupOf } from '../../../src/client/routing/calls/transaction-plan.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import { call, FIRST_GROUP, fullMapOf, infoOf } from '../../../src/layers/moments/cluster.ts'
import { deletionOf } from '../../../src/layers/moments/steps.ts'
import { beginStandby } from '../../../src/layers/sealed-cluster/begin.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { CursorMoved } from '../../../src/layers/sealed-cluster/standby.ts'
import { verify } from '../../../src/layers/standby/verify.ts'
import { toArray } from '../../support/files/workload.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { decideRound, prepareRound, ROUND } from '../../support/state/rounds.ts'
import { FULL_HISTORY } from '../faults/history.ts'
import { keysApart, numbered } from '../redis/connection.ts'
import { dropHistory, ELEMENTS, putsOf, startPair } from './fixture.ts'
import { ORDERED } from './moments.ts'

test('a standby keeps expired values, whose renewal may be on its way', async () => {
  const { east, west, world, copy, redis } = await startPair('renewal')
  const fields = ['hset hash a 1 b 2', 'hpexpire hash 3000 fields 1 a']
  redis(east).pipeline([['rpush', 'list', ...ELEMENTS], 'pexpire list 3000', ...fields])
  await copy()
  expect(redis(east).pipeline(['persist list', 'hpersist hash fields 1 a'])).toEqual([1, [1]])
  await world.run(4_000)
  expect(redis(west).pipeline(['llen list', 'hget hash a'])).toEqual([0, null])
  expect((await copy()).map(({ type }) => type)).not.toContain('aligning')
  expect(redis(west).pipeline(['llen list', 'hget hash a'])).toEqual([ELEMENTS.length, '1'])
})

test('a renamed collection takes its pages into another partition, and back', async () => {
  const { east, west, copy, redis } = await startPair(
    'rename',
    { partitions: 4 },
    { partitions: 1 }
  )
  const [a = '', b = ''] = keysApart(4, 2)
  redis(east).run(['rpush', a, ...ELEMENTS])
  await copy()
  for (const names of [`${a} ${b}`, `${b} ${b}2`, `${b}2 ${a}`]) {
    redis(east).pipeline([`lpop ${names.split(' ')[0]} 2`, `rename ${names}`])
    expect((await copy()).map(({ type }) => type)).not.toContain('aligning')
  }
  expect(redis(west).run(`lrange ${a} 0 -1`)).toEqual(ELEMENTS.slice(6))
})

test('revisions keep their order in a first copy, steps, pieces and an alignment', async () => {
  const { east, world, source, copy, run } = await startPair('order')
  const write = async (...batches: readonly (readonly [names: string, value: string])[]) => {
    for (const [names, value] of batches)
      await run(
        source.kv.batch(
          putsOf(
            [...names].map((name) => ORDERED + name),
            value
          )
        )
      )
  }
  await write(['d', '1'], ['bc', '1'], ['a', '1'])
  await copy()
  await write(['c', '2'], ['ad', '2'], ['b', '2'])
  await copy()
  await write(['e', '1'], ['fghij', '1'], ['k', '1'])
  await copy({ writesMax: 2 })
  await write(['d', '3'], ['c', '2'])
  dropHistory(east)
  await world.run(1_000)
  expect(await copy()).toContainEqual({ type: 'aligning', why: 'compacted' })
})

test('a flush arrives at once, and spares later writes', async () => {
  const { east, west, world, copy, redis } = await startPair('flush', { partitions: 4 })
  redis(east).run(['mset', ...numbered('', 20).flatMap((tag) => [`{${tag}}`, 'old'])])
  await copy()
  world.follow(east, west)
  await world.run(330)
  for (let i = 0; i < 3; i++) {
    redis(east).pipeline(['flushdb', `set {${i}} new`])
    await world.run(230)
  }
  await copy()
  expect(redis(west).run('keys *')).toEqual(['{2}'])
})

test('a write that was prepared before a flush, and commits after it, stays hidden', async () => {
  const { east, west, world, source, copy, run } = await startPair('late commit')
  const key = numbered('redis:0:{', 20)
    .map((one) => `${one}}`)
    .find((one) => groupOf(utf8(one), 2) === 2) as string
  await run(source.kv.put(key, 'old'))
  await copy()
  world.follow(east, west)
  await world.run(330)
  const server = east.cluster.nodes[0]?.server as NodeServer
  const id = { session: 'ab'.repeat(16), seq: 1, ackedUpTo: 0, knownApplied: 1 }
  const propose = (group: number, operation: Operation, seq = 1) =>
    awaitResult(east.cluster, (respond) =>
      server.nodeReplicas
        .get(group)
        ?.propose(encodeCommand({ ...id, seq, operation }), { respond, isExpired: () => false })
    )
  const work = {
    checks: [],
    writes: [{ type: 'put', key: utf8(key), value: utf8('late') }]
  } as const
  propose(2, prepareRound(2, work, 1))
  propose(2, { type: 'flush-sections', sections: [sectionOf(0, 'tagged')] }, 2)
  const checks = [{ type: 'exists', key: CURSOR_KEY, exists: false }] as const
  propose(1, decideRound(1, { checks, writes: [] }, [{ group: 2, applied: 1, results: [] }]), ROUND)
  await world.run(500)
  expect(east.changes.of(2).map(({ value }) => value)).toContain('late')
  await copy()
})

test.each(['kept', 'dropped'])(
  'a promotion within an oversized step, with the history %s',
  async (history) => {
    const { east, west, world, source, target, copy, run } = await startPair('oversized')
    const keys = numbered('key', 40)
    await run(source.kv.batch(putsOf(keys, 'old')))
    await copy()
    await run(source.kv.batch(putsOf([...keys, 'added'], 'new')))
    const copier = world.follow(east, west, { writesMax: 4 })
    await world.until(() => west.changes.of(FIRST_GROUP).some(({ value }) => value === 'new'))
    copier.kill()
    if (history === 'dropped') {
      dropHistory(west)
      await world.run(1_000)
    }
    await run(promote(target))
    const values = (await run(toArray(target.kv.scan()))).map(({ value }) => value)
    expect(values).toEqual(Array(40).fill('old'))
  }
)

test('verify finds missing, extra and different keys, and a different page', async () => {
  const { east, source, target, copy, run, redis } = await startPair('verify')
  await run(source.kv.batch(putsOf(['a', 'b'], '1')))
  redis(east).run(['rpush', 'list', ...ELEMENTS])
  await copy()
  expect(await run(verify(source, target))).toMatchObject({ differences: 0, haveSameUsers: true })
  const standby = await run(beginStandby(target, infoOf(source)))
  const list = east.changes.keysAt(Infinity).find(({ key }) => key.endsWith('list'))
  const key = utf8(list?.key ?? '')
  const writes = [
    deletionOf(utf8('a')),
    ...['b', 'c'].map((name) => ({ ...deletionOf(utf8(name)), content: { value: utf8('2') } })),
    { key, content: list?.record, revision: 0, pagesFrom: key, pages: [{ page: 1, bytes: key }] }
  ]
  await run(standby.complete(standby.cursor, writes))
  const { examples } = await run(verify(source, target))
  expect(examples.map(({ problem }) => problem)).toEqual([
    'missing',
    'different',
    'extra',
    'different'
  ])
})

test('a copier that reaches only one node sees the settings of the history', async () => {
  const { east, run } = await startPair('forwarded', {}, { nodes: 2 })
  for (const [i, { name }] of east.cluster.nodes.entries()) {
    east.cluster.network.setFirewall(`operator${i + 2}`, [name])
    expect((await run(fullMapOf(east.connect()))).settings).toMatchObject(FULL_HISTORY)
  }
})

test('a slow copier notices that the standby was filled and promoted meanwhile', async () => {
  const { source, target, copy, run } = await startPair('overtaken')
  const [asked, answer] = [Promise.withResolvers<void>(), Promise.withResolvers<string[]>()]
  const ownUsers = () => {
    asked.resolve()
    return answer.promise
  }
  const slow = beginStandby(target, infoOf(source), { ownUsers })
  await run(asked.promise)
  await copy()
  await run(promote(target))
  answer.resolve([])
  await expect(run(slow)).rejects.toBeInstanceOf(CursorMoved)
})

test('a late step that the anchor refuses leaves no part prepared', async () => {
  const { west, world, source, target, run } = await startPair('late step')
  const standby = await run(beginStandby(target, infoOf(source)))
  // A promotion may open the anchor between the PREPAREs of a step and its DECIDE.
  const operation = { type: 'seal', epoch: 2 } as const
  await run(call<'mutate'>(target, { kind: 'mutate', group: FIRST_GROUP, operation }))
  const writes = numbered('key', 8).map((key) => deletionOf(utf8(key)))
  await expect(run(standby.writePiece(writes))).rejects.toBeInstanceOf(CursorMoved)
  await world.run(3_000)
  expect(west.cluster.pendingTransaction).toBeUndefined()
})
