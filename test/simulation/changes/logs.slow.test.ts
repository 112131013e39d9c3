import { expect, test } from 'vitest'
import { mirror } from '../../../src/client/watches/mirror.ts'
import { longTest } from '../../long-test.ts'
import { seeds } from '../../scale.ts'
import type { Program } from '../../support/simulation/program.ts'
import { tolerate } from '../../support/tables/bank.ts'
import { logsOn } from '../logs/fixture.ts'
import { configure, contentsOf, Ledger, repeat, sumOf, transfer, withHistory } from './fixture.ts'

// Goal: splits and merges of logs make a feed lose, repeat or divide no transaction.

async function followThrough(
  program: Program,
  logCounts: readonly number[],
  disturb?: () => Promise<void>
): Promise<void> {
  const { clients, cluster, runtime } = program
  const [kv] = clients
  const [live, replayed] = [new Ledger(), new Ledger()]
  const feed = kv.changes()
  const { cursor: from } = await live.follow(feed, () => true)
  const copy = await mirror(kv.namespace<number>('account/'), { consistent: true })
  const totals = new Set<number>()
  const observe = async (): Promise<void> => {
    for await (const _ of copy.changes()) totals.add(sumOf(copy.values()))
  }
  const change = async (): Promise<void> => {
    const stops = clients.map((client) =>
      repeat(() =>
        tolerate(client, transfer(client)).then(() => runtime.sleep(runtime.random() * 150))
      )
    )
    for (const logs of logCounts) {
      await Promise.all([configure(program, { logs }), disturb?.()])
      while (cluster.nodes.some((node) => logsOn(node).length !== logs)) await runtime.sleep(50)
    }
    await Promise.all(stops.map((stop) => stop()))
    await runtime.sleep(disturb ? 15_000 : 0)
    await kv.put('end', 1)
    copy.close()
  }
  await Promise.all([live.follow(feed, () => live.values.has('end')), observe(), change()])
  await replayed.follow(kv.changes({ from }), () => replayed.values.has('end'))
  expect(live.values).toEqual(await contentsOf(kv))
  expect(replayed.values).toEqual(live.values)
  expect([...totals]).toEqual([0])
}

test('a feed follows a split and a merge', () =>
  withHistory('logs', (program) => followThrough(program, [2, 1]), { logs: 1 }))

for (const seed of seeds(4)) {
  longTest(`a feed follows splits and merges during which nodes die, seed ${seed}`, () =>
    withHistory(
      `logs ${seed}`,
      (program) => {
        const { cluster, runtime } = program
        return followThrough(program, [4, 1, 2, 1], async () => {
          await runtime.sleep(runtime.random() * 2_000)
          const victims = cluster.nodes.filter(() => runtime.random() < 0.5)
          for (const node of victims) node.kill()
          await runtime.sleep(runtime.random() * 2_000)
          for (const node of victims) node.boot()
        })
      },
      { nodes: 3, replicas: 3, logs: 1 }
    )
  )
}
