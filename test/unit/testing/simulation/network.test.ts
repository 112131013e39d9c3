import { expect, test } from 'vitest'
import type { Random } from '../../../../src/base/platform/random.ts'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { scaled } from '../../../scale.ts'
import { NetworkFixture, numbers, type Peer, send } from './network-fixture.ts'

test('a network partition drops frames, and links and dials time out', () => {
  const net = new NetworkFixture('cut')
  const [a, b] = [net.peer('a'), net.peer('b')]
  net.link(a, b)
  send(a, b, 'in flight')
  net.network.partition(['a'], ['b'])
  expect(send(a, b, 1)).toBe(true)
  net.run(2_000)
  expect([b.recorder.frames.length, a.recorder.links.size, b.recorder.links.size]).toEqual([
    0, 1, 1
  ])
  net.run(10_000)
  expect(a.recorder.downs).toEqual([{ peer: 'b', reason: 'timed out' }])
  expect(b.recorder.downs).toEqual([{ peer: 'a', reason: 'timed out' }])
  a.recorder.transport.dial(b.address)
  net.run(1_000)
  expect(a.recorder.failures).toEqual([])
  net.run(3_000)
  expect(a.recorder.failures).toEqual([{ address: b.address, failure: 'timed-out' }])
})

test('a one-way network partition blocks one direction, then ends the link', () => {
  const net = new NetworkFixture('one way')
  const [a, b] = [net.peer('a'), net.peer('b')]
  net.link(a, b)
  net.network.partition(['a'], ['b'], 'one')
  send(a, b, 'lost')
  send(b, a, 'through')
  net.run(100)
  expect([a.recorder.texts(), b.recorder.texts()]).toEqual([['through'], []])
  net.run(12_000)
  expect([a.recorder.links.size, b.recorder.links.size]).toEqual([0, 0])
})

test('a short network partition drops frames but keeps the link', () => {
  const net = new NetworkFixture('healed')
  const [a, b] = [net.peer('a'), net.peer('b')]
  net.link(a, b)
  const heal = net.network.partition(['a'], ['b'])
  send(a, b, 'lost')
  net.run(2_000)
  heal()
  heal()
  send(a, b, 'found')
  net.run(60_000)
  expect(b.recorder.texts()).toEqual(['found'])
  expect([a.recorder.downs, b.recorder.downs]).toEqual([[], []])
})

test('overlapping network partitions heal independently', () => {
  const net = new NetworkFixture('two cuts')
  const [a, b] = [net.peer('a'), net.peer('b')]
  const first = net.network.partition(['a'], ['b', 'c'])
  const second = net.network.partition(['b'], ['a'])
  first()
  expect(net.network.isPartitioned('a', 'b')).toBe(true)
  second()
  expect(net.network.isPartitioned('a', 'b')).toBe(false)
  net.link(a, b)
})

test('the send queue fills during a network partition', () => {
  const net = new NetworkFixture('stuck')
  const [a, b] = [net.peer('a'), net.peer('b')]
  net.link(a, b)
  net.network.partition(['a'], ['b'])
  const chunk = new Uint8Array(4 * 1024 * 1024)
  const taken = Array.from({ length: 6 }, () => a.recorder.transport.send('b', [chunk]))
  expect(taken).toEqual([true, true, true, true, false, false])
})

test('a kill closes the links at once, and dials are refused', () => {
  const net = new NetworkFixture('kill')
  const [a, b] = [net.peer('a'), net.peer('b')]
  net.link(a, b)
  net.kill(b)
  net.run(5)
  expect(a.recorder.downs.map(({ peer }) => peer)).toEqual(['b'])
  a.recorder.transport.dial(b.address)
  net.run(5)
  expect(a.recorder.failures).toEqual([{ address: b.address, failure: 'refused' }])
})

test('an unreported kill is noticed at the next send or dial', () => {
  const net = new NetworkFixture('silent death')
  const [a, b, c] = [net.peer('a'), net.peer('b'), net.peer('c')]
  net.link(a, b)
  b.process.end()
  net.run(1_000)
  send(a, b, 'hello?')
  c.recorder.transport.dial(b.address)
  net.run(5)
  expect(a.recorder.downs.length).toBe(1)
  expect(c.recorder.failures).toEqual([{ address: b.address, failure: 'refused' }])
})

test('a kill behind a network partition is noticed at the link timeout', () => {
  const net = new NetworkFixture('kill behind a cut')
  const [a, b] = [net.peer('a'), net.peer('b')]
  net.link(a, b)
  net.network.partition(['a'], ['b'])
  net.kill(b)
  net.run(2_000)
  expect(a.recorder.downs).toEqual([])
  net.run(10_000)
  expect(a.recorder.downs.length).toBe(1)
})

test('a paused process keeps its links and frames but answers no dial', () => {
  const net = new NetworkFixture('pause')
  const [a, b, c] = [net.peer('a'), net.peer('b'), net.peer('c')]
  net.link(a, b)
  b.process.pause(30_000)
  send(a, b, 1)
  send(a, b, 2)
  c.recorder.transport.dial(b.address)
  net.run(20_000)
  expect([b.recorder.frames.length, a.recorder.links.size]).toEqual([0, 1])
  expect(c.recorder.failures).toEqual([{ address: b.address, failure: 'timed-out' }])
  net.run(11_000)
  expect(numbers(b)).toEqual([1, 2])
})

test('a clog delays and keeps order', () => {
  const net = new NetworkFixture('clog')
  const [a, b] = [net.peer('a'), net.peer('b')]
  net.link(a, b)
  send(a, b, 1)
  net.run(5)
  net.network.clog('a', 'b', 500)
  for (let i = 2; i <= 9; i++) {
    send(a, b, i)
    net.run(10)
  }
  send(b, a, 1)
  net.run(300)
  expect([numbers(b).length, numbers(a)]).toEqual([1, [1]])
  net.run(300)
  expect(numbers(b)).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9])
})

test('a reset drops only the frames in flight', () => {
  const net = new NetworkFixture('reset')
  const [a, b] = [net.peer('a'), net.peer('b')]
  net.link(a, b)
  send(a, b, 1)
  net.run(5)
  send(a, b, 2)
  // The frame is dropped even though the reset travels more slowly.
  net.network.knobs.latencyMs = [50, 50]
  net.network.reset('a', 'b')
  send(a, b, 3)
  net.run(100)
  expect(numbers(b)).toEqual([1])
  expect([a.recorder.downs.length, b.recorder.downs.length]).toEqual([1, 1])
  net.link(b, a)
})

test('a frame of a closed link never arrives on a new one', () => {
  const net = new NetworkFixture('late frames')
  const [a, b] = [net.peer('a'), net.peer('b')]
  net.link(a, b)
  Object.assign(net.network.knobs, { reorder: 1, reorderMs: 5_000, duplicate: 1 })
  for (let i = 0; i < 20; i++) send(a, b, 'old')
  net.network.reset('a', 'b')
  net.run(5)
  const before = b.recorder.frames.length
  net.link(a, b)
  net.run(10_000)
  expect(b.recorder.frames.length).toBe(before)
})

test('the wrong peer id in an address is a failed handshake', () => {
  const net = new NetworkFixture('wrong id')
  const [a, b] = [net.peer('a'), net.peer('b')]
  const address = `${b.address}/p2p/somebody`
  a.recorder.transport.dial(address)
  net.run(100)
  expect(a.recorder.failures).toEqual([{ address, failure: 'wrong-peer' }])
})

test('the knobs enable loss, duplication and reordering', () => {
  const net = new NetworkFixture('knobs')
  const [a, b] = [net.peer('a'), net.peer('b')]
  net.link(a, b)
  const received = (): number[] => numbers(b).splice(0)
  const burst = (knobs: { loss?: number; duplicate?: number; reorder?: number }): number[] => {
    Object.assign(net.network.knobs, { loss: 0, duplicate: 0, reorder: 0 }, knobs)
    b.recorder.frames.length = 0
    for (let i = 0; i < 200; i++) {
      send(a, b, i)
      net.run(0.1)
    }
    net.run(100)
    return received()
  }
  const all = Array.from({ length: 200 }, (_, i) => i)
  expect(burst({})).toEqual(all)
  const lossy = burst({ loss: 0.3 })
  expect(lossy.length).toBeGreaterThan(100)
  expect(lossy.length).toBeLessThan(180)
  const twice = burst({ duplicate: 0.5 })
  expect(twice.length).toBeGreaterThan(250)
  expect([...new Set(twice)]).toEqual(all)
  const shuffled = burst({ reorder: 0.2 })
  expect(shuffled).not.toEqual(all)
  expect(shuffled.toSorted((x, y) => x - y)).toEqual(all)
})

/** Three processes under every fault, redialling all the time. */
class ChaosRun {
  readonly net: NetworkFixture
  readonly all: readonly Peer[]
  readonly #random: Random
  readonly #heals: (() => void)[] = []

  constructor(seed: string) {
    this.net = new NetworkFixture(seed)
    this.#random = this.net.sim.random.fork('storm')
    this.all = ['a', 'b', 'c'].map((name) => this.net.peer(name))
    Object.assign(this.net.network.knobs, { loss: 0.1, duplicate: 0.1, reorder: 0.1 })
  }

  injectFaults(steps: number): void {
    for (let step = 0; step < steps; step++) {
      const [x, y] = [this.#pick(), this.#pick()]
      this.#fault(x, y)
      if (this.#random.below(3) === 0) this.redial()
      for (const to of x.recorder.links.keys()) {
        // The frame names one incarnation, so a delivery to another one is detected.
        x.recorder.transport.send(to, [utf8(x.recorder.helloOf(to) ?? '')])
      }
      if (this.#random.below(20) === 0) x.recorder.transport.close(y.peer, 'random close')
      this.net.run(this.#random.below(400))
    }
  }

  /** Ends all faults and redials until the links are stable. */
  recover(): void {
    this.net.network.healAll()
    Object.assign(this.net.network.knobs, { loss: 0, duplicate: 0, reorder: 0 })
    this.net.run(20_000)
    for (let i = 0; i < 5; i++) {
      this.redial()
      this.net.run(5_000)
    }
  }

  redial(): void {
    for (const from of this.all) {
      for (const to of this.all) {
        if (from !== to && from.process.alive) from.recorder.transport.dial(to.address)
      }
    }
  }

  #pick(): Peer {
    return this.all[this.#random.below(this.all.length)] as Peer
  }

  #fault(x: Peer, y: Peer): void {
    const { network } = this.net
    const kind = this.#random.below(40)
    if (kind === 0) this.#heals.push(network.partition([x.peer], [y.peer], 'one'))
    else if (kind === 1) this.#heals.push(network.partition([x.peer], [y.peer]))
    else if (kind === 2) for (const heal of this.#heals.splice(0)) heal()
    else if (kind === 3) network.reset(x.peer, y.peer)
    else if (kind === 4) x.process.pause(this.#random.below(5_000))
    else if (kind === 5) network.clog(x.peer, y.peer, this.#random.below(2_000))
    else if (kind === 6) {
      expect(x.recorder.violations).toEqual([])
      this.net.kill(x)
      this.net.run(this.#random.below(20))
      this.net.restart(x)
    }
  }
}

function runChaos(seed: string): NetworkFixture {
  const { net, all } = runToEnd(new ChaosRun(seed))
  for (const { recorder, process } of all) {
    expect(recorder.texts().filter((text) => text !== `hello of ${process.name}`)).toEqual([])
    recorder.frames.length = 0
  }
  for (const from of all) {
    for (const to of all) if (from !== to) expect(send(from, to, from.peer)).toBe(true)
  }
  net.run(100)
  for (const { recorder, peer } of all) {
    expect(recorder.violations).toEqual([])
    expect(recorder.links.size).toBe(2)
    const others = all.map((it) => it.peer).filter((it) => it !== peer)
    expect(recorder.texts().toSorted((x, y) => ((x ?? '') < (y ?? '') ? -1 : 1))).toEqual(others)
  }
  return net
}

function runToEnd(it: ChaosRun): ChaosRun {
  it.injectFaults(300)
  it.recover()
  return it
}

test('after random faults every pair of peers has exactly one link', () => {
  for (let i = 0; i < scaled(15, 60); i++) runChaos(`storm ${i}`)
})

test('the trace hash depends only on the seed', () => {
  const traces = ['x', 'x', 'y'].map((seed) => runChaos(seed).sim.traceHash)
  expect(traces[0]).toBe(traces[1])
  expect(traces[0]).not.toBe(traces[2])
})
