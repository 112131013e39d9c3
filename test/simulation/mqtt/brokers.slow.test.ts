import { once } from 'node:events'
import { expect, test } from 'vitest'
import type { Packet } from '../../../src/layers/aedes/api.ts'
import { emitter, persistence } from '../../../src/layers/aedes/index.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { Device } from '../../support/mqtt/device.ts'
import { closeBroker } from '../../support/mqtt/traffic.ts'
import { scenario, storeOf, subscriber } from './scenario.ts'

scenario('messages keep their order although only some are stored', async ({ a, b }) => {
  const devices = [await subscriber(a, '#', true), await subscriber(b, '#')]
  const sent = Array.from({ length: 24 }, (_, i) => String(i))
  for (const [i, payload] of sent.entries()) {
    const flags = { qos: ((i + 1) % 3) as 0, retain: i % 4 === 0, dup: false }
    a.publish({ cmd: 'publish', topic: 't', payload, ...flags }, () => {})
  }
  for (const [i, device] of devices.entries()) {
    // A new subscription may also find one of the messages as the retained one.
    const live = () => device.payloads.filter((_, index) => !device.received[index]?.retain)
    await device.until(() => live().length >= sent.length)
    // In a persistent session, QoS 0 may overtake the others.
    expect(i === 0 ? live() : live().sort((x, y) => Number(x) - Number(y))).toEqual(sent)
  }
})

scenario('a broker that lags queues for a new subscription', async ({ sim, kv, b, sensor }) => {
  const reconnect = sim.cluster.cut([kv])
  const device = await subscriber(b, 't')
  device.drop()
  sim.cluster.nodes[0].restart()
  reconnect()
  await sensor.publish('t', 'first', 2)
  expect(await (await device.connect(b)).through('first')).toEqual(['first'])
})

scenario('a session continues at another broker', async ({ a, b, sensor }) => {
  const device = await subscriber(b, 't/#')
  await device.subscribe('t/+', 1)
  device.acknowledges = false
  await sensor.publish('t/1', 'one', 1)
  await device.through('one')
  device.drop()
  await Promise.all([sensor.publish('t/1', 'two', 2, true), sensor.publish('t/1', 'three', 2)])
  await (await device.connect(a)).until(() => device.received.length === 4)
  expect(device.payloads).toEqual(['one', 'one', 'two', 'three'])
  const [first, again, second] = device.received
  expect([again?.messageId, again?.dup, second?.retain]).toEqual([first?.messageId, true, false])
  expect(second?.messageId).not.toBe(first?.messageId)
})

scenario(
  'a message from both the queue and the emitter is sent once',
  async ({ sim, b, sensor }) => {
    const device = await subscriber(b, 't')
    for (const [i, acknowledges] of [true, false].entries()) {
      const packet = { topic: 't', payload: `${i}`, qos: 2, brokerId: 'slow', brokerCounter: i + 1 }
      await storeOf(b).outgoingEnqueueCombi(await storeOf(b).subscriptionsByTopic('t'), packet)
      device.acknowledges = acknowledges
      await (await device.connect(b)).through(packet.payload)
      await sim.sleep(200)
      const mq = emitter(sim.clients[0])
      await new Promise<void>((done) => mq.emit(packet).close(done))
      await sensor.publish('t', `after ${i}`, 2)
      await device.through(`after ${i}`)
    }
    expect(device.payloads).toEqual(['0', 'after 0', '1', 'after 1'])
  }
)

scenario('a replaced connection can no longer change the session', async ({ a, b }) => {
  const device = await new Device('moving').connect(a)
  const old = Reflect.get(a, 'clients').moving
  await device.subscribe('t', 1)
  await Promise.all([device.connect(b), once(b, 'clientReady')])
  const update = storeOf(a).outgoingUpdate(old, { cmd: 'pubrel', messageId: 1 })
  await expect(update).rejects.toThrow('another connection has taken over the session')
  const stored = storeOf(a).incomingStorePacket(old, { messageId: 1 })
  await expect(stored).rejects.toThrow('another connection has taken over the session')
})

scenario('two brokers cannot both accept one QoS 2 packet', async ({ a, b }) => {
  const stores = [a, a, b].map((broker) =>
    storeOf(broker).incomingStorePacket({ id: 'x' }, { messageId: 1 })
  )
  const statuses = (await Promise.allSettled(stores)).map(({ status }) => status)
  expect(statuses.sort()).toEqual(['fulfilled', 'rejected', 'rejected'])
})

scenario('a clean session discards the stored one', async ({ kv, a, b, sensor }) => {
  const device = await (await new Device('x').connect(b)).subscribe('t', 1)
  device.drop()
  await sensor.publish('t', 'old', 2)
  await new Device('x', { clean: true }).connect(a)
  for await (const { key } of kv.scan({ keysOnly: true })) expect(key).not.toContain('{x}')
})

scenario('a restarted broker does not overwrite queued messages', async ({ kv, b, start }) => {
  const device = await subscriber(b, 't')
  device.drop()
  for (const payload of ['one', 'two']) {
    const broker = await start(kv, 'fixed')
    await (await new Device('x').connect(broker)).publish('t', payload, 2)
    await closeBroker(broker)
  }
  expect(await (await device.connect(b)).through('two')).toEqual(['one', 'two'])
})

scenario('a broker catches up after the cluster restarts', async ({ sim, b, sensor }) => {
  const device = await subscriber(b, 't', true)
  await sensor.publish('t', 'one', 2)
  await device.through('one')
  const reconnect = sim.cluster.cut([sim.clients[1]])
  await sensor.publish('t', 'two', 2)
  await sim.sleep(20_000)
  sim.cluster.nodes[0].restart()
  reconnect()
  await sensor.publish('t', 'three', 2)
  expect(await device.through('three')).toEqual(['one', 'two', 'three'])
})

scenario(
  'a broker that missed expired messages makes sessions reconnect',
  async ({ sim, kv, b, start }) => {
    const device = await subscriber(b, 't')
    const broker = await start(kv, 'c', { mq: emitter(kv, { retention: 1_000 }) })
    const sensor = await new Device('x').connect(broker)
    await sensor.publish('t', 'one', 2)
    await device.through('one')
    const reconnect = sim.cluster.cut([sim.clients[1]])
    await sensor.publish('other', 'answers the waiting poll', 2)
    await sensor.publish('t', 'two', 2)
    await sim.sleep(5_000)
    sim.cluster.nodes[0].restart()
    reconnect()
    await device.until(() => device.isClosed)
    expect(await (await device.connect(b)).through('two')).toEqual(['one', 'two'])
    await closeBroker(broker)
  }
)

scenario('queued messages expire after queueTtl', async ({ sim, kv, b, sensor, start }) => {
  const device = await subscriber(b, 't')
  device.drop()
  const broker = await start(kv, 'c', { persistence: persistence(kv, { queueTtl: 500 }) })
  await (await new Device('x').connect(broker)).publish('t', 'old', 2)
  await sim.sleep(600)
  await sensor.publish('t', 'new', 2)
  expect(await (await device.connect(b)).through('new')).toEqual(['new'])
  await closeBroker(broker)
})

scenario('retained messages match as MQTT specifies', async ({ b, sensor }) => {
  for (const topic of ['a', 'a/', 'a/{b}/ü', 'ab', '/a', '$a'])
    await sensor.publish(topic, topic, 2, true)
  const find = (filter: string) =>
    storeOf(b)
      .createRetainedStream(filter)
      .map((p: Packet) => p.topic)
      .toArray()
  expect(await find('a/#')).toEqual(['a', 'a/', 'a/{b}/ü'])
  expect(await find('#')).toEqual(['/a', 'a', 'a/', 'a/{b}/ü', 'ab'])
  expect(await find('+/+')).toEqual(['/a', 'a/'])
  expect(await find(`${'x'.repeat(5_000)}/#`)).toEqual([])
  await (await subscriber(b, 'a/{b}/+')).through('a/{b}/ü')
})

scenario(
  'a will survives takeovers and reaches subscribers from any broker',
  async ({ sim, a, b }) => {
    const observer = await subscriber(a, 'wills', true)
    const will = { topic: 'wills', payload: Buffer.from('gone'), qos: 1 } as const
    const device = await new Device('x', { will }).connect(a)
    Reflect.set(b, 'counter', Reflect.get(b, 'counter') + 1_000)
    for (const count of [1, 2]) {
      await device.connect(b)
      await observer.until(() => observer.received.length === count)
      await sim.sleep(200)
      expect(await storeOf(a).getWill({ id: 'x' })).toMatchObject({ brokerId: 'b' })
    }
    // aedes does this for the wills of a broker whose heartbeats have stopped.
    for await (const stored of storeOf(a).streamWill({ a: 1 })) a.publish(stored, () => {})
    await observer.until(() => observer.received.length === 3)
    await closeBroker(b)
    await observer.until(() => observer.received.length === 4)
  }
)

scenario('oversized input disconnects only its client', async ({ a, b, sensor }) => {
  const errorOf = async (act: (device: Device) => unknown, id = 'x'): Promise<string> => {
    const failed = once(a, 'clientError')
    act(await new Device(id).connect(a))
    return (await failed)[1].message
  }
  const long = 'x'.repeat(3_000)
  expect(await errorOf(() => {}, long)).toBe('the client id has 3000 bytes; the maximum is 512')
  expect(await errorOf((d) => d.subscribe(long, 1))).toMatch(/filter has 3000 bytes; .* 2048$/)
  expect(await errorOf((d) => d.publish(long, '1', 0, true))).toMatch(/message has 3000 bytes/)
  expect(await errorOf((d) => d.publish('t', long.repeat(321), 0))).toMatch(/payload has 963000/)
  const deep = [{ topic: '/'.repeat(100), qos: 1 }]
  await expect(storeOf(a).addSubscriptions({ id: 'x' }, deep)).rejects.toThrow('has 101 levels')
  const device = await subscriber(b, '#')
  await sensor.publish(long, long.repeat(320), 2)
  await device.through(long.repeat(320))
})

scenario('wrong options and foreign keys are refused', async ({ kv, start }) => {
  expect(() => emitter(Promise.resolve(kv) as never)).toThrow('must be a KeyMesh client')
  expect(() => emitter(kv, { retention: 5 })).toThrow('retention must be from 1000')
  expect(() => persistence(kv, { ttl: 5 } as never)).toThrow('ttl')
  await kv.put('used/key', 1)
  const mq = emitter(kv, { prefix: 'used/' })
  await expect(start(kv, 'c', { mq })).rejects.toThrow('but the emitter has "used/"')
  const options = { mq, persistence: persistence(kv, { prefix: 'used/' }) }
  await expect(start(kv, 'c', options)).rejects.toThrow('holds the key "used/key"')
})

test('a message reaches other emitters without waiting for a tick of the cluster', async () => {
  await simulate({ seed: 1, partitions: 1 }, async ({ clients: [kv], monotonic }) => {
    const sender = emitter(kv)
    // Watches choose their replicas at random, so some of these read from followers.
    const receivers = Array.from({ length: 6 }, () => emitter(kv))
    await Promise.all([sender, ...receivers].map(({ ready }) => ready))
    const startedAt = monotonic()
    for (const topic of '0123456789') {
      sender.emit({ topic })
      await Promise.all(receivers.map((one) => new Promise((resolve) => one.on(topic, resolve))))
    }
    expect((monotonic() - startedAt) / 10).toBeLessThan(50)
  })
})
