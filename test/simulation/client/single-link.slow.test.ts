import { expect, test } from 'vitest'
import { backendOf, openKeyMesh } from '../../../src/client/keymesh.ts'
import { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { addressOf } from '../../../src/testing/simulation/node.ts'
import { keyIn, PARTITIONS, runProgram } from '../../support/simulation/program.ts'

test('a client with a single link leaves a node that is cut off or killed', async () => {
  await runProgram('single link', {}, async ({ cluster, clients: [direct], runtime }) => {
    const { sim, network, nodes } = cluster
    const seeds = nodes.map(({ name }) => addressOf(name))
    const { router } = new SimulatedClient(sim, network, 'page', { seeds, hasSingleLink: true })
    while (router.view === undefined) await runtime.sleep(10)
    const kv = openKeyMesh(backendOf(router), { timeoutMs: 20_000, consistency: 'strong' })
    const keys = Array.from({ length: PARTITIONS }, (_, partition) => keyIn(partition, 'n'))
    const incrementAll = async (): Promise<void> => {
      let isDone = false
      const calls = Promise.all(keys.map((key) => kv.increment(key))).finally(() => {
        isDone = true
      })
      while (!isDone) await runtime.sleep(50)
      await calls
    }
    const gateway = () => {
      const linked = nodes.filter(({ server }) => server?.versions.of('page') !== undefined)
      expect(linked).toHaveLength(1)
      return linked[0] as (typeof nodes)[number]
    }
    await incrementAll()
    const first = gateway()
    const heal = network.partition(
      [first.name],
      nodes.map(({ name }) => name)
    )
    await incrementAll()
    heal()
    await runtime.sleep(3_000)
    const interrupted = incrementAll()
    await runtime.sleep(1)
    gateway().kill()
    await interrupted
    expect(await direct.getMany(keys)).toEqual(keys.map(() => 3))
  })
})

test('the time to replace a link, as for a new token, does not grow', async () => {
  await runProgram('replaced link', {}, async ({ cluster: { sim, network, nodes }, runtime }) => {
    const { name, server } = nodes[0] as (typeof nodes)[number]
    const options = { seeds: [addressOf(name)], hasSingleLink: true }
    const { router } = new SimulatedClient(sim, network, 'page', options)
    while (router.view === undefined) await runtime.sleep(10)
    const kv = openKeyMesh(backendOf(router), { timeoutMs: 250, consistency: 'strong' })
    for (let i = 0; i < 8; i++) {
      await runtime.sleep(1_100)
      server?.clientLinks.close('page', 'replaced')
      const outcome = kv.get('k').catch(String)
      await runtime.sleep(300)
      expect(await outcome, `link ${i}`).toBeUndefined()
    }
  })
})
