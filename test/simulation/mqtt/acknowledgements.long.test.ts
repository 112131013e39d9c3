import { type EventEmitter, once } from 'node:events'
import { expect } from 'vitest'
import { errorOf, failure } from '../../../src/base/protocol/errors.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { emitter, persistence } from '../../../src/layers/aedes/index.ts'
import { scaled } from '../../scale.ts'
import { Device } from '../../support/mqtt/device.ts'
import { closeBroker, type StartBroker } from '../../support/mqtt/traffic.ts'
import { scenario, storeOf, subscriber } from './scenario.ts'

/** Starts a broker whose writes fail if `fails` accepts one of the keys that they put. */
function startFailing(start: StartBroker, kv: KeyMesh, fails: (key: string) => boolean) {
  const refuse = () => Promise.reject(errorOf(failure('overloaded', 'the write was refused')))
  const namespace: KeyMesh['namespace'] = (prefix, options) => {
    const view = kv.namespace(prefix, options)
    const put: typeof view.put = (key, ...rest) =>
      fails(`${key}`) ? refuse() : view.put(key, ...rest)
    const txn: typeof view.txn = (request, call) =>
      request.ops.some((op) => 'put' in op && fails(`${op.put}`))
        ? refuse()
        : view.txn(request, call)
    return Object.assign(view.namespace(''), { put, txn })
  }
  const failing = Object.assign(kv.namespace(''), { namespace })
  return start(kv, 'c', { mq: emitter(failing), persistence: persistence(failing) })
}

/**
 * Waits until the publication has ended the connection, and returns whether it was acknowledged.
 */
function outcomeOf(device: Device, published: Promise<void>): Promise<string> {
  const closed = device.until(() => device.isClosed)
  return Promise.race([published.then(() => 'acknowledged'), closed.then(() => 'disconnected')])
}

scenario('a message beyond a limit is never acknowledged', async ({ a, b }) => {
  const long = 'x'.repeat(3_000)
  for (const qos of [1, 2] as const) {
    for (const [topic, payload] of [
      ['t', long.repeat(321)],
      [long, '1']
    ] as const) {
      const device = await new Device(`${qos} ${topic.length}`).connect(a)
      const published = device.publish(topic, payload, qos, topic === long)
      expect(await outcomeOf(device, published)).toBe('disconnected')
      expect(await outcomeOf(await device.connect(b), published)).toBe('disconnected')
    }
  }
})

const FAILURES = [
  [1, 'r/'],
  [1, 'out/queued/'],
  [1, 'mqtt.messages'],
  [2, 'r/'],
  [2, 'out/queued/']
] as const

for (const [qos, part] of FAILURES) {
  scenario(`QoS ${qos} is sent again if the write to ${part} fails`, async (fixture) => {
    const { kv, b, sensor, start } = fixture
    const display = await subscriber(b, 't')
    let isFailing = false
    const broker = await startFailing(start, kv, (key) => isFailing && key.includes(part))
    const device = await new Device('x').connect(broker)
    isFailing = true
    const published = device.publish('t', 'first', qos, true)
    expect(await outcomeOf(device, published)).toBe('disconnected')
    isFailing = false
    await Promise.all([device.connect(b), published])
    await sensor.publish('t', 'last', qos)
    await display.through('last')
    expect(
      display.received.filter(({ retain }) => !retain).map(({ payload }) => `${payload}`)
    ).toEqual(['first', 'last'])
    await closeBroker(broker)
  })
}

scenario('a broker that dies at any moment loses no message', async ({ sim, b, sensor, start }) => {
  const display = await subscriber(b, 't')
  const sent: string[] = []
  for (let delay = 0; delay < 24; delay += scaled(3, 0.5)) {
    const kv = await sim.cluster.connect()
    const broker = await start(kv, 'c')
    const device = await new Device('x').connect(broker)
    const published = ([1, 2] as const).map((qos) => {
      sent.push(`${qos} ${delay}`)
      return device.publish('t', `${qos} ${delay}`, qos)
    })
    await sim.sleep(delay)
    sim.cluster.killClient(kv)
    broker.close()
    await Promise.all([display.connect(b), device.connect(b), ...published])
  }
  await display.connect(b)
  await sensor.publish('t', 'last', 2)
  const payloads = await display.through('last')
  expect(new Set(payloads)).toEqual(new Set([...sent, 'last']))
  const exactlyOnce = (all: string[]) => all.filter((payload) => payload.startsWith('2')).sort()
  expect(exactlyOnce(payloads)).toEqual(exactlyOnce(sent))
})

scenario('a QoS 2 message for many sessions continues where it failed', async (fixture) => {
  const { kv, b, start } = fixture
  const ids = Array.from({ length: 1_100 }, (_, i) => `${1_000 + i}`)
  const filters = () => [{ topic: 't', qos: 2 }]
  await Promise.all(ids.map((id) => storeOf(b).addSubscriptions({ id }, filters())))
  const broker = await startFailing(start, kv, (key) => key.startsWith('c/{1600}'))
  const device = await new Device('x').connect(broker)
  const published = device.publish('t', 'once', 2)
  expect(await outcomeOf(device, published)).toBe('disconnected')
  await Promise.all([device.connect(b), published])
  const queued: unknown[] = []
  for await (const { key } of kv.scan({ prefix: 'mqtt/c/', keysOnly: true })) {
    if (key.includes('out/queued/')) queued.push(/\d+/.exec(key)?.[0])
  }
  expect(queued).toEqual(ids)
  await closeBroker(broker)
})

scenario('PUBACK keeps its order, and does not wait for a subscriber', async ({ a, sensor }) => {
  await new Promise<void>((done) => a.subscribe('t', () => {}, done))
  const order: number[] = []
  await Promise.all(
    [0, 1, 2].map((i) => sensor.publish('t', `${i}`, 1, i === 0).then(() => order.push(i)))
  )
  expect(order).toEqual([0, 1, 2])
})

scenario('a hook that calls the previous one still decides', async ({ a, sensor }) => {
  const display = await subscriber(a, 't', true)
  const previous = a.authorizePublish
  a.authorizePublish = (client, packet, done) =>
    previous(client, packet, () => done(`${packet.payload}` === 'no' ? new Error('refused') : null))
  const device = await new Device('x').connect(a)
  expect(await outcomeOf(device, device.publish('t', 'no', 1))).toBe('disconnected')
  await sensor.publish('t', 'yes', 1)
  await sensor.publish('t', 'last', 1)
  expect(await display.through('last')).toEqual(['yes', 'last'])
})

scenario('a listener may publish a QoS 2 packet again', async ({ a, b, sensor }) => {
  const display = await subscriber(b, 'copy')
  display.drop()
  await new Promise<void>((done) =>
    a.subscribe('t', (packet, next) => a.publish({ ...packet, topic: 'copy' }, () => next()), done)
  )
  await sensor.publish('t', 'one', 2)
  expect(await (await display.connect(b)).through('one')).toEqual(['one'])
})

scenario('a will is published although the first attempt fails', async ({ kv, b, start }) => {
  const display = await subscriber(b, 't')
  let failures = 0
  const broker = await startFailing(
    start,
    kv,
    (key) => key.includes('out/queued/') && failures++ === 0
  )
  const will = { topic: 't', payload: Buffer.from('gone'), qos: 1 } as const
  const device = await new Device('x', { will }).connect(broker)
  device.drop()
  await once(broker, 'clientDisconnect')
  expect([await display.through('gone'), failures]).toEqual([['gone'], 2])
  await closeBroker(broker)
})

scenario('QoS 2 is queued once if the write to other brokers fails', async ({ kv, b, start }) => {
  const display = await subscriber(b, 't')
  display.drop()
  let isFailing = false
  const broker = await startFailing(start, kv, (key) => isFailing && key.includes('mqtt.messages'))
  const device = await new Device('x').connect(broker)
  isFailing = true
  const published = device.publish('t', 'once', 2)
  expect(await outcomeOf(device, published)).toBe('disconnected')
  isFailing = false
  await Promise.all([device.connect(b), published])
  await device.publish('t', 'last', 2)
  expect(await (await display.connect(b)).through('last')).toEqual(['once', 'last'])
  await closeBroker(broker)
})

scenario("a dead broker's will is tried again before it is deleted", async ({ kv, b, start }) => {
  const display = await subscriber(b, 't')
  let failures = 0
  const fails = (key: string) => key.includes('out/queued/') && failures++ === 0
  const broker = await startFailing(start, kv, fails)
  await new Device('x', { will: { topic: 't', payload: Buffer.from('gone'), qos: 1 } }).connect(b)
  // aedes does this when the heartbeats of `b` have stopped. Version 2 then deletes the will.
  const [will] = await storeOf(broker).streamWill({}).toArray()
  expect(await new Promise((done) => broker.publish(will, done))).toBeFalsy()
  expect([await display.through('gone'), failures]).toEqual([['gone'], 2])
  await closeBroker(broker)
})

scenario('a will that cannot be deleted does not end the broker', async ({ sim, start }) => {
  const kv = await sim.cluster.connect()
  const broker = await start(kv, 'c')
  const errors: Error[] = []
  const events: EventEmitter = broker
  events.on('error', (error) => errors.push(error))
  const published = Promise.withResolvers<() => void>()
  broker.published = ({ topic }, _, done) => (topic === 't' ? published.resolve(done) : done())
  await new Device('x', { will: { topic: 't', payload: Buffer.from('gone') } }).connect(broker)
  await closeBroker(broker)
  await kv.close()
  const finishHook = await published.promise
  finishHook()
  await sim.sleep(100)
  expect(errors).toEqual([])
})
