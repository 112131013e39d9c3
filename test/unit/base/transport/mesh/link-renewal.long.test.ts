import { createHook } from 'node:async_hooks'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { LinkBounds } from '../../../../../src/base/transport/mesh/links.ts'
import type { Channel } from '../../../../../src/base/transport/transport.ts'
import {
  type Libp2pFixture,
  libp2pFixture,
  until
} from '../../../../support/transport/libp2p-fixture.ts'
import { tcpProxy } from '../../../../support/transport/tcp-proxy.ts'
import { Recorder } from '../../../../support/transport/transport-harness.ts'

let stage: Libp2pFixture
const bounds = { renewAfterRecords: 150, closeTimeoutMs: 50 }

/** Counts the connections that this process opens from now until the test ends. */
function countDials(): () => number {
  let dials = 0
  const onSocket = (): void => void dials++
  subscribe('net.client.socket', onSocket)
  onTestFinished(() => void unsubscribe('net.client.socket', onSocket))
  return () => dials
}

beforeEach(async () => {
  stage = await libp2pFixture()
})
afterEach(() => stage.close())

/** The listener has no record limit, so that it does not close the link before a renewal. */
async function pair(role: 'node' | 'client'): Promise<readonly [Recorder, Recorder]> {
  const dialler = new Recorder(await stage.openWith({ role, bounds }), 'dialler')
  const patient = { ...bounds, renewAfterRecords: Number.POSITIVE_INFINITY }
  const listener = new Recorder(await stage.openWith({ bounds: patient }), 'listener')
  dialler.transport.dial(listener.address())
  await until(() => dialler.links.size === 1 && listener.links.size === 1, 'the link')
  return [dialler, listener]
}

function sendNumbers(from: Recorder, to: Recorder, channel: Channel, numbers: number[]): void {
  for (const number of numbers) {
    expect(from.transport.send(to.transport.self, [utf8(`${number}`)], channel)).toBe(true)
  }
}

const numbersOn = (recorder: Recorder, channel: Channel): number[] =>
  recorder.frames.filter((it) => it.channel === channel).map(({ frame }) => Number(utf8Of(frame)))

const utf8Of = (bytes: Uint8Array): string => new TextDecoder().decode(bytes)

test.each(['node', 'client'] as const)(
  'renewals keep the link of a %s up and its frames in order',
  async (role) => {
    const [a, b] = await pair(role)
    const channels: Channel[] = role === 'node' ? ['main', 'bulk'] : ['main']
    const dials = countDials()
    const all: number[] = []
    // Until two renewals have begun.
    for (let round = 0; round < 300 || dials() < 2; round++) {
      const numbers = Array.from({ length: 5 }, (_, i) => round * 5 + i)
      all.push(...numbers)
      for (const channel of channels) {
        sendNumbers(a, b, channel, numbers)
        sendNumbers(b, a, channel, numbers)
      }
      await new Promise((resolve) => setImmediate(resolve))
    }
    const each = all.length * channels.length
    await until(() => a.frames.length === each && b.frames.length === each, 'all frames')
    for (const channel of channels) {
      expect(numbersOn(a, channel)).toEqual(all)
      expect(numbersOn(b, channel)).toEqual(all)
    }
    expect([a.ups.length, a.downs.length, b.ups.length, b.downs.length]).toEqual([1, 0, 1, 0])
    expect([...a.violations, ...b.violations]).toEqual([])
  }
)

test('large frames in flight arrive complete and in order', async () => {
  const [a, b] = await pair('node')
  const big = new Uint8Array(3 * 1024 * 1024)
  const dials = countDials()
  let sent = 0
  for (let round = 0; round < 12; round++) {
    for (const channel of ['main', 'bulk'] as const) {
      big[0] = round
      // Send a copy, because a queued frame must not change.
      expect(a.transport.send(b.transport.self, [big.slice()], channel)).toBe(true)
      expect(a.transport.send(b.transport.self, [Uint8Array.of(round)], channel)).toBe(true)
      sent += 2
    }
    await until(() => b.frames.length >= sent - 8, 'space in both queues')
  }
  await until(() => b.frames.length === sent, 'all frames')
  for (const channel of ['main', 'bulk'] as const) {
    const own = b.frames.filter((it) => it.channel === channel).map(({ frame }) => frame)
    expect(own.map((frame) => [frame[0], frame.length > 1])).toEqual(
      Array.from({ length: 24 }, (_, i) => [i >> 1, i % 2 === 0])
    )
  }
  expect([a.downs, b.downs]).toEqual([[], []])
  expect(dials()).toBeGreaterThan(0)
})

/** Links two nodes through a proxy. `renew` sends the numbers that cause one renewal. */
async function proxiedPair(ownBounds: Partial<LinkBounds>) {
  const patient = { ...ownBounds, renewAfterRecords: Number.POSITIVE_INFINITY }
  const listener = new Recorder(await stage.openWith({ bounds: patient }), 'listener')
  const dialler = new Recorder(await stage.openWith({ bounds: ownBounds }), 'dialler')
  let connections = 0
  let hasRetired = false
  const proxy = await tcpProxy(listener.address(), () => {
    const number = ++connections
    // The listener sends nothing on an old connection until it ends the streams there.
    const fromListener = (bytes: Buffer): Buffer => {
      hasRetired ||= number < connections
      return bytes
    }
    return [(bytes) => bytes, fromListener]
  })
  onTestFinished(() => proxy.close())
  dialler.transport.dial(proxy.address)
  await until(() => dialler.links.size === 1 && listener.links.size === 1, 'the link')
  const renew = async (): Promise<number[]> => {
    const numbers = Array.from({ length: bounds.renewAfterRecords }, (_, i) => i)
    for (const number of numbers) {
      sendNumbers(dialler, listener, 'main', [number])
      await new Promise((resolve) => setImmediate(resolve))
    }
    await until(() => hasRetired, 'the renewal')
    return numbers
  }
  return { dialler, listener, proxy, renew }
}

test('the last frames on the old connection may take longer than closeTimeoutMs', async () => {
  const { dialler, listener, proxy, renew } = await proxiedPair({ ...bounds, closeTimeoutMs: 1 })
  const release = proxy.delay()
  const numbers = await renew()
  await stage.settle()
  expect([dialler.downs, listener.downs, listener.frames]).toEqual([[], [], []])
  release()
  await until(() => listener.frames.length === numbers.length, 'all frames')
  expect(numbersOn(listener, 'main')).toEqual(numbers)
})

test('the old connection is closed after drainTimeoutMs', async () => {
  const { proxy, renew } = await proxiedPair({ ...bounds, drainTimeoutMs: 200 })
  const [old] = proxy.open
  await renew()
  await until(() => old?.destroyed === true, 'the end of the old connection')
})

test('no timer remains when the peer has closed the old connection', async () => {
  const timers = new Map<number, NodeJS.Timeout>()
  const hook = createHook({
    init(id, type, _trigger, resource) {
      if (type === 'Timeout') timers.set(id, resource as NodeJS.Timeout)
    },
    destroy: (id) => void timers.delete(id)
  }).enable()
  onTestFinished(() => void hook.disable())
  const { listener, proxy, renew } = await proxiedPair(bounds)
  await renew()
  await stage.settle()
  await new Promise<void>((resolve) => listener.transport.stop(resolve))
  await until(() => proxy.open.size === 0, 'the end of both connections')
  await stage.close()
  const pending = [...timers].filter(([, timer]) => timer.hasRef())
  await until(() => pending.every(([id]) => !timers.has(id)), 'the end of all timers')
})

test('a listener closes an idle link that the dialler never renews', async () => {
  const old = { ...bounds, renewAfterRecords: Number.POSITIVE_INFINITY }
  const listener = new Recorder(await stage.openWith({ bounds }), 'listener')
  const client = new Recorder(await stage.openWith({ role: 'client', bounds: old }), 'old client')
  client.transport.dial(listener.address())
  await until(() => client.links.size === 1, 'the link')
  let sent = 0
  while (client.links.size === 1) {
    if (sent < 400) sendNumbers(client, listener, 'main', [sent++])
    await new Promise((resolve) => setTimeout(resolve, sent < 190 ? 0 : 60))
  }
  expect(client.downs).toHaveLength(1)
  // One frame may be in flight when the link closes.
  const arrived = numbersOn(listener, 'main')
  expect(arrived).toEqual(Array.from({ length: arrived.length }, (_, i) => i))
  expect(sent - arrived.length).toBeLessThanOrEqual(1)
  client.transport.dial(listener.address())
  await until(() => client.links.size === 1, 'the next link')
})

/** Sends consecutive numbers, starting at 0 on each new link. */
class Counter {
  readonly #from: Recorder
  readonly #to: Recorder
  #link = 0
  #next = 0

  constructor(from: Recorder, to: Recorder) {
    this.#from = from
    this.#to = to
  }

  send(): void {
    const { ups, links, transport } = this.#from
    if (!links.has(this.#to.transport.self)) return
    if (ups.length !== this.#link) this.#next = 0
    this.#link = ups.length
    const text = utf8(`${this.#link}:${this.#next}`)
    if (transport.send(this.#to.transport.self, [text])) this.#next++
  }

  /** Asserts that each link delivered its numbers without gaps. Returns the number of links. */
  check(): number {
    const next = new Map<string, number>()
    for (const { frame } of this.#to.frames) {
      const [link = '', number] = utf8Of(frame).split(':')
      expect(Number(number)).toBe(next.get(link) ?? 0)
      next.set(link, Number(number) + 1)
    }
    return next.size
  }
}

test('when connections break at any moment, a link loses frames only at its end', async () => {
  const random = seededRandom('renewal').fork('cuts')
  const listener = new Recorder(await stage.openWith({ bounds }), 'listener')
  const dialler = new Recorder(await stage.openWith({ bounds }), 'dialler')
  const proxy = await tcpProxy(listener.address())
  const counters = [new Counter(dialler, listener), new Counter(listener, dialler)]
  for (let turn = 0; turn < 4_000; turn++) {
    if (dialler.links.size === 0) dialler.transport.dial(proxy.address)
    for (const counter of counters) counter.send()
    const { open } = proxy
    if (random.below(100) === 0) [...open][random.below(open.size + 1)]?.resetAndDestroy()
    await new Promise((resolve) => setImmediate(resolve))
  }
  await stage.settle()
  for (const counter of counters) expect(counter.check()).toBeGreaterThan(5)
  expect([...dialler.violations, ...listener.violations]).toEqual([])
  proxy.close()
})
