import { expect, test } from 'vitest'
import { utf8 } from '../../../src/protocol/bytes.ts'
import { ClientMachine } from '../../../src/routing/request-router.ts'
import type { ClientEffect, ClientInput } from '../../../src/routing/types.ts'
import { Simulator } from '../../../src/simulation/simulator.ts'
import { ModelCluster, NODES } from './model-cluster.ts'

type Failure = (ClientInput & { type: 'dial-failed' })['failure']

/** A router whose dials fail as listed in `answers`; other dials stay pending. */
class Dialler {
  readonly machine: ClientMachine
  readonly outcomes: unknown[] = []
  readonly #answers: Readonly<Record<string, Failure>>
  now = 0

  constructor(seeds: readonly string[], answers: Readonly<Record<string, Failure>>) {
    this.machine = new ClientMachine({ random: new Simulator('rejection').random, seeds })
    this.#answers = answers
  }

  step(input: ClientInput): void {
    this.#take(this.machine.step(input, this.now))
  }

  start(): void {
    this.#take(this.machine.start(this.now))
  }

  get(call: number, timeoutMs = 5_000): void {
    const operation = { kind: 'get', key: utf8('key'), consistency: 'strong' } as const
    this.step({ type: 'call', call, operation, timeoutMs })
  }

  run(ms: number): void {
    for (const until = this.now + ms; this.now < until; ) {
      this.now += 10
      this.step({ type: 'wake' })
    }
  }

  #take(effects: readonly ClientEffect[]): void {
    for (const effect of effects) {
      if (effect.type === 'complete') this.outcomes.push(effect.outcome)
      if (effect.type !== 'dial') continue
      const { address } = effect
      const failure = this.#answers[address]
      if (failure !== undefined) this.step({ type: 'dial-failed', address, failure })
    }
  }
}

const failed = (code: string): object => ({ failure: { code, outcome: 'not_applied' } })

test('a cluster key that all seeds reject fails immediately', () => {
  const client = new Dialler(['a', 'b'], { a: 'wrong-key', b: 'wrong-key' })
  client.start()
  expect(client.machine.rejection(client.now)).toMatchObject({ code: 'unauthenticated' })
})

test('an unreachable seed delays a rejection by under 1 s, and causes none', () => {
  const mixed = new Dialler(['a', 'b'], { a: 'wrong-key', b: 'refused' })
  mixed.start()
  mixed.run(300)
  expect(mixed.machine.rejection(mixed.now)).toBeUndefined()
  mixed.run(690)
  expect(mixed.machine.rejection(mixed.now)).toMatchObject({ code: 'unauthenticated' })
  const down = new Dialler(['a', 'b'], { a: 'refused', b: 'timed-out' })
  down.start()
  down.run(60_000)
  expect(down.machine.rejection(down.now)).toBeUndefined()
})

/** A client that knows the map of three nodes and has just lost its only link. */
function disconnectedClient(answers: Readonly<Record<string, Failure>>, seeds = ['seed']): Dialler {
  const client = new Dialler(seeds, answers)
  const view = new ModelCluster('orphan').view()
  const nodes = view.map.nodes.map((node) => ({ ...node, addresses: [`at-${node.id}`] }))
  const [node = ''] = NODES
  client.step({ type: 'link-up', node })
  client.step({ type: 'view', view: { ...view, map: { ...view.map, nodes } } })
  client.now = 10_000
  client.step({ type: 'link-down', node })
  return client
}

const wrongPeers = {
  ...Object.fromEntries(NODES.map((node) => [`at-${node}/p2p/${node}`, 'wrong-peer'])),
  ...Object.fromEntries(NODES.map((node) => [`at-${node}`, 'wrong-cluster']))
}

test('calls fail with wrong_cluster if another cluster has the addresses', () => {
  const client = disconnectedClient({ seed: 'wrong-cluster', ...wrongPeers } as never)
  for (const call of [1, 2]) {
    client.get(call)
    client.run(1_000)
    expect(client.outcomes).toHaveLength(call)
    expect(client.outcomes.at(-1)).toMatchObject(failed('wrong_cluster'))
  }
})

test('one foreign seed does not fail calls while the cluster restarts', () => {
  const refused = Object.fromEntries(NODES.map((node) => [`at-${node}/p2p/${node}`, 'refused']))
  const client = disconnectedClient({ seed: 'wrong-cluster', ...refused } as never)
  client.get(1)
  client.run(2_500)
  expect(client.outcomes).toEqual([])
  client.step({ type: 'link-up', node: NODES[1] as string })
  client.run(2_000)
  expect(client.machine.rejection(client.now)).toBeUndefined()
  const dead = disconnectedClient({ seed: 'wrong-cluster', ...refused } as never)
  dead.get(1)
  dead.run(4_000)
  expect(dead.outcomes).toMatchObject([failed('wrong_cluster')])
})

test('a watch poll also fails with wrong_cluster', () => {
  const client = disconnectedClient({ seed: 'wrong-cluster', ...wrongPeers } as never)
  const node = NODES[0] as string
  const operation = { kind: 'watch', node, group: 1, query: utf8('') } as const
  for (const call of [1, 2]) {
    client.step({ type: 'call', call, operation, timeoutMs: 5_000 })
    client.run(1_000)
    expect(client.outcomes).toHaveLength(call)
  }
  // The first poll may fail as unavailable, before all dials have completed.
  expect(client.outcomes.at(-1)).toMatchObject(failed('wrong_cluster'))
})
