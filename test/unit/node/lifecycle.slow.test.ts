import { expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/platform/logger.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { Transport } from '../../../src/base/transport/transport.ts'
import { NODE_LIMITS } from '../../../src/core/runtime/limits.ts'
import { NodeServer } from '../../../src/core/server/node.ts'
import { addFeatures } from '../../../src/node/features.ts'
import { Lifecycle } from '../../../src/node/lifecycle.ts'
import { SimulatedDisk } from '../../../src/testing/simulation/disk.ts'
import { SimulatedNetwork } from '../../../src/testing/simulation/network.ts'
import { addressOf } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { SimulatedStore } from '../../../src/testing/simulation/state-store.ts'

// Goal: however a node ends, it releases its resources and `stop` resolves.

/** A cluster of one node on a simulated disk, as `startNode` puts it together. */
class SingleNode {
  readonly sim = new Simulator('life')
  readonly disk = new SimulatedDisk(this.sim, 'node')
  readonly store = new SimulatedStore(this.sim, 'node')
  readonly server: NodeServer
  readonly lifecycle: Lifecycle
  readonly events: string[] = []
  readonly #network = new SimulatedNetwork(this.sim)

  constructor() {
    const process = this.sim.spawn('node')
    const { clock, timers, random } = process
    this.disk.attach(process)
    this.store.attach(process)
    const outer = this.#network.endpoint(process, 'node', 'node', addressOf('node'))
    const transport: Transport = {
      self: outer.self,
      addresses: () => outer.addresses(),
      start: (handlers) => outer.start(handlers),
      dial: (address) => outer.dial(address),
      send: (...frame) => outer.send(...frame),
      fill: (...queue) => outer.fill(...queue),
      queuedBytes: (...queue) => outer.queuedBytes(...queue),
      close: (...link) => outer.close(...link),
      stop: (done) => outer.stop(() => this.#record('unlinked', done))
    }
    const store = {
      get: this.store.get.bind(this.store),
      isCold: this.store.isCold.bind(this.store),
      prefetch: this.store.prefetch.bind(this.store),
      view: this.store.view.bind(this.store),
      write: this.store.write.bind(this.store),
      compact: this.store.compact.bind(this.store),
      space: this.store.space.bind(this.store),
      estimateBytes: this.store.estimateBytes.bind(this.store),
      close: (done: () => void) => this.store.close(() => this.#record('closed', done))
    }
    const onFatal = (fault: Error, exitCode: number): void =>
      this.#record(`fatal, ${exitCode}: ${fault.message}`)
    const platform = { clock, timers, logger: silentLogger }
    const resources = { store, transport, listeners: new Map() }
    this.lifecycle = new Lifecycle({ ...platform, resources, onFatal, data: '' })
    this.server = new NodeServer({
      busyMs: () => 0,
      transport,
      store,
      disk: this.disk,
      valueDisk: this.disk,
      ...platform,
      random,
      limits: { ...NODE_LIMITS, diskLowBytes: 0, diskFullBytes: 0, diskReserveBytes: 0 },
      seeds: [],
      formation: { bootstrap: true, expect: 1, partitions: 2, replicas: 1 },
      http: '',
      zone: '',
      slowMs: 0,
      onRemoved: (reason) => this.lifecycle.stopAfterRemoval(reason),
      fatal: (fault, exitCode) => this.lifecycle.fail(fault, exitCode)
    })
    addFeatures(this.server, () => {})
    this.server.start()
    this.lifecycle.attach(this.server)
  }

  /** Alternates between running the simulator and settling promises. */
  async run(ms: number): Promise<void> {
    for (const end = this.sim.now + ms; this.sim.now < end;) {
      this.sim.runUntil(this.sim.now + 10)
      for (let turns = 0; turns < 10; turns++) await Promise.resolve()
    }
  }

  put(key: string): void {
    const operation = { type: 'put', key: utf8(key), value: utf8('value') } as const
    this.server.call({ kind: 'mutate', operation }, { timeoutMs: 5_000 }, () => {})
  }

  stop(): void {
    void this.lifecycle.stop().then(() => this.#record('stopped'))
  }

  #record(event: string, done = (): void => {}): void {
    this.events.push(event)
    done()
  }
}

async function startReadyNode(): Promise<SingleNode> {
  const node = new SingleNode()
  let isReady = false
  void node.lifecycle.ready.then(() => {
    isReady = true
  })
  await node.run(5_000)
  expect(isReady).toBe(true)
  return node
}

test('a stopped node releases its resources', async () => {
  const node = await startReadyNode()
  node.put('key')
  node.stop()
  node.stop()
  await node.run(5_000)
  expect(node.events).toEqual(['unlinked', 'closed', 'stopped', 'stopped'])
})

test('a removed node stops gracefully and then reports the reason', async () => {
  const node = await startReadyNode()
  node.put('key')
  node.server.maps.onRemoved()
  node.server.maps.onRemoved()
  await node.run(5_000)
  expect(node.events).toEqual([
    'unlinked',
    'closed',
    expect.stringMatching(/^fatal, 2: .* removed/)
  ])
})

test('a disk fault during a stop is reported as fatal', async () => {
  const failing: readonly ((node: SingleNode) => void)[] = [
    ({ disk }) => disk.failNextSync(),
    ({ disk }) => disk.failNextAppend(),
    ({ store }) => store.failNextWrite()
  ]
  for (const fail of failing) {
    const node = await startReadyNode()
    node.put('key')
    node.stop()
    fail(node)
    await node.run(10_000)
    const [first, second, fault, ...rest] = node.events
    expect([first, second]).toEqual(['unlinked', 'closed'])
    expect(fault).toMatch(/^fatal, 1: /)
    expect(rest).toEqual(['stopped'])
  }
})

test('stopping a failed node resolves after its resources are released', async () => {
  const node = await startReadyNode()
  node.disk.failNextSync()
  node.put('key')
  await node.run(100)
  node.stop()
  await node.run(1_000)
  expect(node.events).toEqual(['unlinked', 'closed', expect.stringMatching(/^fatal/), 'stopped'])
})
