import { expect } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { FormationOptions } from '../../../src/core/runtime/ports.ts'
import { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { SimulatedNetwork } from '../../../src/testing/simulation/network.ts'
import { addressOf, SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'

export interface Options {
  readonly bootstrap?: FormationOptions['bootstrap']
  readonly expect?: number
  readonly listenMs?: number
  /** Node names. The node's own name is dropped unless `bootstrap` is `auto`. */
  readonly seeds?: readonly string[]
  /** Keep the seeds and the bootstrap flag after the disk is wiped. */
  readonly keepsFlags?: boolean
  /** Listen at the address of the node with this name. */
  readonly at?: string
}

/** Simulated nodes that a test configures and starts one by one. */
export class FormationFixture {
  readonly sim: Simulator
  readonly network: SimulatedNetwork
  readonly nodes: SimulatedNode[] = []
  readonly ended: { readonly name: string; readonly message: string }[] = []

  constructor(seed: string) {
    this.sim = new Simulator(seed)
    this.network = new SimulatedNetwork(this.sim)
  }

  node(name: string, options: Options = {}): SimulatedNode {
    const { bootstrap = false, expect: nodes = 3, seeds = ['node1'] } = options
    const node = new SimulatedNode(this.sim, this.network, {
      name,
      seeds: seeds.filter((seed) => seed !== name || bootstrap === 'auto').map(addressOf),
      formation: {
        bootstrap,
        expect: bootstrap === 'auto' ? 1 : nodes,
        listenMs: options.listenMs,
        partitions: 4,
        replicas: 3
      },
      keepsFlags: options.keepsFlags ?? false,
      at: options.at ?? name,
      limits: {},
      onFatal: ({ name: ended }, { message }) => this.ended.push({ name: ended, message })
    })
    this.nodes.push(node)
    return node
  }

  run(ms: number): void {
    this.sim.runUntil(this.sim.now + ms)
  }

  /** Starts three nodes and waits until they are ready. */
  formCluster(): void {
    this.node('node1', { bootstrap: true })
    this.node('node2')
    this.node('node3')
    for (const node of this.nodes) node.boot()
    this.run(10_000)
    expect(this.nodes.map(reasons)).toEqual([[], [], []])
  }

  /** Whether new clients can write `value` through `seed` and read it back. */
  serves(seed: string, value: string): boolean {
    const client = this.client(seed)
    const operation = { type: 'put', key: KEY, value: utf8(value) } as const
    client.call({ kind: 'mutate', operation }, 4_000, () => {})
    this.run(5_000)
    return this.read(seed) === value
  }

  /** A strong read through `seed`. Returns undefined on failure or for an absent key. */
  read(seed: string): string | undefined {
    let value: Uint8Array | undefined
    this.client(seed).call({ kind: 'get', key: KEY, consistency: 'strong' }, 4_000, (outcome) => {
      if (outcome.ok && outcome.kind === 'get') value = outcome.record?.value
    })
    this.run(5_000)
    return value === undefined ? undefined : utf8Text(value)
  }

  client(seed: string): SimulatedClient {
    const name = `client${this.sim.now.toFixed(0)}`
    return new SimulatedClient(this.sim, this.network, name, { seeds: [addressOf(seed)] })
  }
}

const KEY = utf8('key')

export const reasons = (node: SimulatedNode): readonly string[] =>
  node.server?.notReadyReasons ?? ['down']
export const clusterOf = (node: SimulatedNode): string | undefined =>
  node.server?.membership.identity.clusterId
