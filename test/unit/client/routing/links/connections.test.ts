import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { TransportHandlers } from '../../../../../src/base/transport/transport.ts'
import type { CallOperation } from '../../../../../src/client/routing/calls/types.ts'
import type { DialError } from '../../../../../src/client/routing/links/connections.ts'
import { Connections } from '../../../../../src/client/routing/links/connections.ts'
import { RequestRouter } from '../../../../../src/client/routing/request-router.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'
import { linkTo, ModelCluster, NODES } from '../model-cluster.ts'

type Failure = DialError['failure']

/** A router whose dials fail as listed in `answers`; other dials stay pending. */
class Dialler {
  readonly router: RequestRouter
  readonly outcomes: unknown[] = []
  readonly #sim = new Simulator('rejection')
  handlers: TransportHandlers | undefined

  /** The node `linked` has a link from the start. */
  constructor(
    seeds: readonly string[],
    answers: Readonly<Record<string, Failure>>,
    linked?: string
  ) {
    const { clock, timers } = this.#sim.spawn('client')
    const transport = {
      start: (handlers: TransportHandlers) => {
        this.handlers = handlers
        if (linked !== undefined) handlers.up(linkTo(linked))
      },
      dial: (address: string) => timers.soon(() => this.#failDial(address, answers[address])),
      send: () => true,
      close: () => {},
      stop: () => {}
    }
    this.router = new RequestRouter({
      random: this.#sim.random,
      clock,
      timers,
      transport,
      seeds
    })
  }

  start(): void {
    this.router.start(() => {})
    this.run(0)
  }

  call(operation: CallOperation): void {
    this.router.call(operation, { timeoutMs: 5_000 }, (outcome) => this.outcomes.push(outcome))
  }

  get(): void {
    this.call({ kind: 'get', key: utf8('key'), consistency: 'strong' })
  }

  run(ms: number): void {
    this.#sim.runUntil(this.#sim.now + ms)
  }

  #failDial(address: string, failure: Failure | undefined): void {
    if (failure === 'wrong-cluster') this.handlers?.up(linkTo('foreign', 'f'.repeat(32), address))
    else if (failure !== undefined) this.handlers?.dialFailed(address, failure)
  }
}

const failed = (code: string): object => ({ failure: { code, outcome: 'not_applied' } })

test('a cluster key that all seeds reject fails immediately', () => {
  const client = new Dialler(['a', 'b'], { a: 'wrong-key', b: 'wrong-key' })
  client.start()
  expect(client.router.rejection).toMatchObject({ code: 'unauthenticated' })
})

test('an unreachable seed delays a rejection by under 1 s, and causes none', () => {
  const mixed = new Dialler(['a', 'b'], { a: 'wrong-key', b: 'refused' })
  mixed.start()
  mixed.run(300)
  expect(mixed.router.rejection).toBeUndefined()
  mixed.run(690)
  expect(mixed.router.rejection).toMatchObject({ code: 'unauthenticated' })
  const down = new Dialler(['a', 'b'], { a: 'refused', b: 'timed-out' })
  down.start()
  down.run(60_000)
  expect(down.router.rejection).toBeUndefined()
})

test('a slow rejection leaves time for the handshake with another distant seed', () => {
  const client = new Dialler(['a', 'b'], {})
  client.start()
  client.run(1_800)
  client.handlers?.dialFailed('a', 'wrong-key')
  expect(client.router.rejection).toBeUndefined()
  client.run(1_900)
  client.handlers?.dialFailed('a', 'wrong-key')
  expect(client.router.rejection).toBeUndefined()
  client.run(1_900)
  client.handlers?.dialFailed('a', 'wrong-key')
  expect(client.router.rejection).toMatchObject({ code: 'unauthenticated' })
})

/** A client that knows the map of three nodes and has just lost its only link. */
function disconnectedClient(answers: Readonly<Record<string, Failure>>, seeds = ['seed']): Dialler {
  const view = new ModelCluster('orphan').view()
  const nodes = view.map.nodes.map((node) => ({ ...node, addresses: [`at-${node.id}`] }))
  const [node = ''] = NODES
  const client = new Dialler(seeds, answers, node)
  client.start()
  client.router.updateView({ ...view, map: { ...view.map, nodes } })
  client.run(10_000)
  client.handlers?.down(node, 'dropped')
  return client
}

const wrongPeers = {
  ...Object.fromEntries(NODES.map((node) => [`at-${node}/p2p/${node}`, 'wrong-peer'])),
  ...Object.fromEntries(NODES.map((node) => [`at-${node}`, 'wrong-cluster']))
}

test('calls fail with wrong_cluster if another cluster has the addresses', () => {
  const client = disconnectedClient({ seed: 'wrong-cluster', ...wrongPeers } as never)
  for (const call of [1, 2]) {
    client.get()
    client.run(1_000)
    expect(client.outcomes).toHaveLength(call)
    expect(client.outcomes.at(-1)).toMatchObject(failed('wrong_cluster'))
  }
})

test('one foreign seed does not fail calls while the cluster restarts', () => {
  const refused = Object.fromEntries(NODES.map((node) => [`at-${node}/p2p/${node}`, 'refused']))
  const client = disconnectedClient({ seed: 'wrong-cluster', ...refused } as never)
  client.get()
  client.run(2_500)
  expect(client.outcomes).toEqual([])
  client.handlers?.up(linkTo(NODES[1] as string))
  client.run(2_000)
  expect(client.router.rejection).toBeUndefined()
  const dead = disconnectedClient({ seed: 'wrong-cluster', ...refused } as never)
  dead.get()
  dead.run(4_000)
  expect(dead.outcomes).toMatchObject([failed('wrong_cluster')])
})

test('a watch poll also fails with wrong_cluster', () => {
  const client = disconnectedClient({ seed: 'wrong-cluster', ...wrongPeers } as never)
  const node = NODES[0] as string
  const operation = { kind: 'watch', node, group: 1, query: utf8('') } as const
  for (const call of [1, 2]) {
    client.call(operation)
    client.run(1_000)
    expect(client.outcomes).toHaveLength(call)
  }
  // The first poll may fail as unavailable, before all dials have completed.
  expect(client.outcomes.at(-1)).toMatchObject(failed('wrong_cluster'))
})

test('an address keeps the reason of its failure while it is dialled again', () => {
  const dialled: string[] = []
  const options = { seeds: ['a'], random: seededRandom('a') }
  const connections = new Connections(options, { addresses: new Map() }, (it) => dialled.push(it))
  connections.dialSeeds(0)
  expect(connections.dialErrors).toBe('; a: no answer yet')
  connections.onDialFailed({ address: 'a', failure: 'refused', reason: 'refused' }, 1)
  connections.dialSeeds(1_000)
  expect([dialled, connections.dialErrors]).toEqual([['a', 'a'], '; a: refused'])
})
