import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { type Recovery, recoverCluster } from '../../../src/core/recovery/recovery.ts'
import { isValueFile } from '../../../src/core/storage/values/value-files.ts'
import { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { SimulatedDisk } from '../../../src/testing/simulation/disk.ts'
import { SimulatedNetwork } from '../../../src/testing/simulation/network.ts'
import { addressOf, SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { runInProcess, Simulator } from '../../../src/testing/simulation/simulator.ts'

// A cluster that permanently loses its majority and is recovered from one disk. Invariants are not
// checked, because recovery deliberately breaks the continuity of terms and indexes.

export const PARTITIONS = 4
const NAMES = ['node1', 'node2', 'node3', 'node4', 'node5']

export class RecoveryFixture {
  readonly sim: Simulator
  readonly network: SimulatedNetwork
  readonly nodes: readonly SimulatedNode[]
  /** The fatal errors of the nodes. */
  readonly ends: string[] = []
  /** Is added to the date of a recovery. */
  recoveryDelayMs = 0
  #clients = 0

  constructor(seed: string, replicas = 3, logs?: number, historyMs?: number) {
    this.sim = new Simulator(seed)
    this.network = new SimulatedNetwork(this.sim)
    this.nodes = NAMES.map((name, i) => {
      return new SimulatedNode(this.sim, this.network, {
        name,
        seeds: i === 0 ? [] : [addressOf('node1')],
        replacementSeeds: NAMES.filter((other) => other !== name).map(addressOf),
        formation: {
          bootstrap: i === 0,
          expect: 3,
          partitions: PARTITIONS,
          replicas,
          moves: { logs, historyMs }
        },
        limits: {},
        onFatal: (_, fault) => void this.ends.push(`${name}: ${fault.message}`)
      })
    })
  }

  node(number: number): SimulatedNode {
    const node = this.nodes[number - 1]
    if (node === undefined) throw new Error(`no node ${number}`)
    return node
  }

  /** Starts the nodes and waits until they are ready. */
  boot(...numbers: readonly number[]): void {
    for (const number of numbers) this.node(number).boot()
    const ready = (): boolean =>
      numbers.every((n) => this.node(n).server?.notReadyReasons.length === 0)
    if (!this.runTo(60_000, ready)) {
      const why = numbers.map((n) => this.node(n).server?.notReadyReasons ?? 'down')
      throw new Error(`not ready: ${JSON.stringify(why)}; ${this.ends.join('; ')}`)
    }
  }

  run(ms: number): void {
    this.sim.runUntil(this.sim.now + ms)
  }

  runTo(ms: number, holds: () => boolean): boolean {
    return this.sim.runWhile(this.sim.now + ms, holds)
  }

  client(...seeds: readonly number[]): SimulatedClient {
    const addresses = seeds.map((number) => addressOf(this.node(number).name))
    return new SimulatedClient(this.sim, this.network, `client${++this.#clients}`, {
      seeds: addresses
    })
  }

  call(client: SimulatedClient, operation: CallOperation, timeoutMs = 10_000): CallOutcome {
    let outcome: CallOutcome | undefined
    client.call(operation, timeoutMs, (result) => {
      outcome = result
    })
    this.runTo(timeoutMs + 5_000, () => outcome !== undefined)
    if (outcome === undefined) throw new Error('no outcome')
    return outcome
  }

  get(client: SimulatedClient, key: string): string | undefined {
    const outcome = this.call(client, { kind: 'get', key: utf8(key), consistency: 'strong' })
    if (!outcome.ok || outcome.kind !== 'get') throw new Error(`cannot read ${key}`)
    return outcome.record === undefined ? undefined : utf8Text(outcome.record.value)
  }

  /** Returns the new revision, or the reason for the failure. */
  put(client: SimulatedClient, key: string, value: string, ifRevision?: number): number | string {
    const condition = ifRevision === undefined ? {} : { ifRevision }
    const operation = { type: 'put', key: utf8(key), value: utf8(value), ...condition } as const
    const outcome = this.call(client, { kind: 'mutate', operation })
    if (!outcome.ok) return outcome.failure.code
    if (outcome.kind !== 'mutate') return outcome.kind
    return outcome.result.type === 'written' ? outcome.result.revision : outcome.result.type
  }

  /** Recovers a new cluster from the disks of a node and its siblings, which must be down. */
  recover(number: number, ...siblingNumbers: readonly number[]): Recovery | Error {
    const { disk, store, name } = this.node(number)
    const process = this.sim.spawn(`recovery of ${name} at ${this.sim.now}`)
    process.shiftWall(this.recoveryDelayMs)
    const before = store.image()
    const target = new SimulatedDisk(this.sim, `new disk of ${name} at ${this.sim.now}`)
    store.attach(process)
    disk.attach(process)
    target.attach(process)
    const siblings = siblingNumbers.map((sibling) => {
      const node = this.node(sibling)
      node.store.attach(process)
      node.disk.attach(process)
      return { name: node.name, disk: node.disk, store: node.store, valueDisk: node.disk }
    })
    let result: Recovery | Error | undefined
    runInProcess(() => {
      const { random } = process
      recoverCluster(
        { name, disk, store, valueDisk: disk, siblings, target, random, now: process.clock.wall() },
        (outcome) => {
          result = outcome
        }
      )
    })
    this.runTo(60_000, () => result !== undefined)
    process.end()
    store.crash(process.random)
    disk.kill()
    target.kill()
    const values = [...disk.image()].filter(([file]) => isValueFile(file))
    if (result === undefined) throw new Error('the recovery did not complete')
    if (result instanceof Error) store.restore(before)
    else disk.restore(new Map([...values, ...target.image()]))
    return result
  }
}
