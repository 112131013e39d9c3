import { once } from 'node:events'
import type { Aedes } from 'aedes'
import { expect } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { WatchOptions } from '../../../src/client/api/watch-api.ts'
import type { Packet } from '../../../src/layers/aedes/api.ts'
import { Device } from '../../support/mqtt/device.ts'
import { closeBroker } from '../../support/mqtt/traffic.ts'
import { scenario, storeOf, subscriber } from './scenario.ts'

// Rules of MQTT that aedes keeps only if its emitter and persistence respond at once.

function publish(broker: Aedes, topic: string, payload: string, retain = false): Promise<unknown> {
  const packet = { cmd: 'publish', topic, payload, qos: 0, retain, dup: false } as const
  return new Promise((done) => broker.publish(packet, done))
}

const isAedes1 = (broker: Aedes): boolean => Reflect.get(broker, 'version').startsWith('1.')

const withWill = (topic: string): Device =>
  new Device(`will ${topic}`, { will: { topic, payload: Buffer.from('gone') } })

function dueWills(broker: Aedes, liveBrokers: Record<string, number>): Promise<unknown[]> {
  const wills = storeOf(broker).streamWill(liveBrokers)
  return wills.map(({ topic }: Packet) => topic).toArray()
}

scenario('a returning client gets no message before CONNACK', async ({ sim, a, b }) => {
  const device = await subscriber(b, 't')
  void device.connect(a)
  while (!device.isConnected) {
    void publish(a, 't', 'early')
    await sim.sleep(1)
  }
  await publish(a, 't', 'last')
  await device.through('last')
  expect(device.earlyPackets).toBe(0)
})

scenario('client.publish does not make aedes drop an earlier message', async ({ sim, b }) => {
  for (const isClean of [true, false]) {
    const connected = once(b, 'client')
    const device = await subscriber(b, `t/${isClean}`, isClean)
    const [connection] = await connected
    const packet = { cmd: 'publish', topic: `t/${isClean}`, retain: false, dup: false } as const
    b.publish({ ...packet, payload: 'to all', qos: 1 }, () => {})
    connection.publish({ ...packet, payload: 'stored', qos: 1 }, () => {})
    connection.publish({ ...packet, payload: 'at once', qos: 0 }, () => {})
    await sim.sleep(1_000)
    expect(device.payloads.toSorted()).toEqual(['at once', 'stored', 'to all'])
  }
})

/** Returns a client whose watches deliver no change until `resumed` resolves. */
function withDelayedWatches(kv: KeyMesh, resumed: Promise<void>): KeyMesh {
  const namespace: KeyMesh['namespace'] = (prefix, options) => {
    const view = kv.namespace(prefix, options)
    return Object.assign(view.namespace(''), {
      async *watch(watched: WatchOptions) {
        for await (const change of view.watch(watched)) {
          yield change
          await resumed
        }
      }
    })
  }
  return Object.assign(kv.namespace(''), { namespace })
}

scenario('a broker that lags keeps the newer connection of a client', async (fixture) => {
  const { sim, kv, a, start } = fixture
  const resumed = Promise.withResolvers<void>()
  const lagging = await start(withDelayedWatches(kv, resumed.promise), 'c')
  const older = await subscriber(a, 't', true)
  await sim.sleep(100)
  const newer = await subscriber(lagging, 't', true)
  resumed.resolve()
  await sim.sleep(300)
  expect([older.isClosed, newer.isClosed]).toEqual([true, false])
  await closeBroker(lagging)
})

scenario('CONNACK waits until the connection is announced', async ({ sim, kv, a, b }) => {
  a.once('client', () => sim.cluster.pauseClient(kv, 500))
  const older = await new Device('x').connect(a)
  const newer = await new Device('x').connect(b)
  await sim.sleep(800)
  expect([older.isClosed, newer.isClosed]).toEqual([true, false])
})

scenario('refused and invalid filters do not enter the session', async ({ b }) => {
  b.authorizeSubscribe = (_, wanted, done) => done(null, wanted.topic === 'secret' ? null : wanted)
  const device = await new Device('x').connect(b)
  await device.subscribe(['secret', 'a/+'], 1)
  void device.subscribe(['b/#', 'c/#/d', 'cc+', ''], 1)
  await device.until(() => device.isClosed)
  await (await new Device('x').connect(b)).subscribe('e', 1)
  const stored = await storeOf(b).subscriptionsByClient({ id: 'x' })
  expect(stored.map(({ topic }) => topic)).toEqual(['a/+', 'b/#', 'e'])
})

scenario('a session gets only what the hook granted', async ({ b, sensor }) => {
  b.authorizeSubscribe = (_, wanted, done) =>
    done(null, { ...wanted, topic: `ours/${wanted.topic}` })
  await sensor.publish('theirs/a', 'their retained', 2, true)
  await sensor.publish('ours/z', 'retained', 2, true)
  const device = await new Device('x').connect(b)
  await (await device.subscribe('#', 1)).through('retained')
  device.drop()
  await sensor.publish('theirs/b', 'their queued', 2)
  await sensor.publish('ours/b', 'queued', 2)
  await (await device.connect(b)).through('queued')
  await sensor.publish('ours/c', 'live', 2)
  expect(await device.through('live')).toEqual(['retained', 'queued', 'live'])
  await storeOf(b).removeSubscriptions({ id: 'x' }, ['#'])
  expect(await storeOf(b).subscriptionsByTopic('ours/c')).toEqual([])
})

scenario('the answer at a reconnect replaces the stored one', async ({ b, sensor }) => {
  const device = await new Device('x').connect(b)
  await device.subscribe(['narrowed/#', 'refused/#', 'kept'], 1)
  device.drop()
  const topics = ['narrowed/out', 'refused/a', 'narrowed/in', 'kept']
  for (const topic of topics) await sensor.publish(topic, topic, 2)
  const answers: Record<string, string> = { 'narrowed/#': 'narrowed/in', kept: 'kept' }
  b.authorizeSubscribe = (_, wanted, done) => {
    const topic = answers[wanted.topic]
    setImmediate(() => done(null, topic === undefined ? null : { ...wanted, topic }))
  }
  expect(await (await device.connect(b)).through('kept')).toEqual(['narrowed/in', 'kept'])
  const subscribers = await Promise.all(topics.map((one) => storeOf(b).subscriptionsByTopic(one)))
  expect(subscribers.map(({ length }) => length)).toEqual([0, 0, 1, 1])
})

scenario('an overlapping subscription with QoS 0 causes no repeat', async ({ a, b, sensor }) => {
  const device = await subscriber(b, 't/+')
  await device.subscribe(['#', 't/#', '+/+'], 0)
  for (const payload of ['one', 'two', 'three']) {
    await sensor.publish('t/1', payload, 2)
    await device.through(payload)
    await device.connect(a)
  }
  expect(device.received.map(({ qos }) => qos)).toEqual([2, 2, 2])
})

scenario('a retained message does not follow its successor', async ({ a }) => {
  const topics = [...'abcdefghijkl']
  await Promise.all(topics.map((topic) => publish(a, topic, topic, true)))
  const replaced = Promise.withResolvers<unknown>()
  a.on('subscribe', (_, client) => {
    // The subscriber's connection stalls after the first message, until two others have changed.
    const deliver = Reflect.get(client, 'deliverQoS')
    Reflect.set(client, 'deliverQoS', (packet: Packet, done: () => void) =>
      deliver(packet, () => replaced.promise.then(() => done()))
    )
  })
  const device = await subscriber(a, '#', true)
  await device.through('a')
  replaced.resolve(Promise.all([publish(a, 'b', 'new', true), publish(a, 'c', '', true)]))
  await device.through('l')
  const state = new Map(device.received.map(({ topic, payload }) => [topic, `${payload}`]))
  expect(topics.map((topic) => state.get(topic))).toEqual(topics.with(1, 'new').with(2, ''))
})

scenario('a will with a wildcard is neither accepted nor published', async ({ a, sensor }) => {
  const observer = await subscriber(a, '#', true)
  // aedes 2 checks the topic itself, before the connection has a client id.
  const refused = Promise.race([once(a, 'clientError'), once(a, 'connectionError')])
  const [[, error], device] = await Promise.all([refused, withWill('t/#').connect(a)])
  expect(error.message).toMatch(/the topic of a will must not|# is not allowed in will/)
  expect([device.returnCode, device.isClosed]).toEqual([undefined, true])
  await sensor.publish('t', 'last', 2)
  expect(await observer.through('last')).toEqual(['last'])
})

scenario('a refused will of a dead broker is deleted', async ({ a, b }) => {
  for (const topic of ['$SYS/x', 't']) await withWill(topic).connect(b)
  expect(await dueWills(a, { a: 1 })).toEqual(['t'])
  expect(await storeOf(a).getWill({ id: 'will $SYS/x' })).toBeUndefined()
})

scenario('wills are due after their broker restarts with the same id', async (fixture) => {
  const { kv, a, b, start } = fixture
  await Promise.all([withWill('alive').connect(a), withWill('before').connect(b)])
  const restarted = await start(kv, 'b')
  await withWill('after').connect(restarted)
  expect(await dueWills(a, { a: 1, b: 1 })).toEqual(['before'])
  await closeBroker(restarted)
})

scenario('no will is due while an outage explains missing heartbeats', async ({ sim, a, b }) => {
  await withWill('t').connect(b)
  Reflect.get(a, 'opts').heartbeatInterval = 2_000
  await sim.sleep(5_000)
  for (let heartbeats = 0; heartbeats < 4; heartbeats++) {
    expect(await dueWills(a, {})).toEqual([])
    await publish(a, '$SYS/a/heartbeat', 'a')
    await sim.sleep(3_000)
  }
  expect(await dueWills(a, {})).toEqual(['t'])
})

scenario('a broker that closes drops a client that is connecting', async ({ b }) => {
  b.authenticate = (_client, _user, _password, done) => {
    done(null, true)
    b.close()
  }
  expect((await new Device('x').connect(b)).isClosed).toBe(true)
})

scenario('a grant ends with UNSUBSCRIBE, or with the next answer', async ({ b, sensor }) => {
  const asked = ['left', 'narrowed', 'refused', 'shared', 'twin']
  const devices = [new Device('persistent'), new Device('clean', { clean: true })]
  const answers = new Map(asked.map((name) => [name, `${name.replace('twin', 'shared')}/#`]))
  b.authorizeSubscribe = (_, wanted, done) => {
    const topic = answers.get(wanted.topic)
    done(null, topic === undefined ? null : { ...wanted, topic })
  }
  for (const device of devices) await (await device.connect(b)).subscribe(asked, 1)
  answers.set('narrowed', 'narrowed/in').delete('refused')
  for (const device of devices) {
    await device.subscribe(['narrowed', 'refused'], 1)
    for (const filter of ['left', 'twin']) await device.unsubscribe(filter)
  }
  const topics = ['left/a', 'narrowed/out', 'refused/a', 'narrowed/in', 'shared/a']
  for (const topic of topics) await sensor.publish(topic, topic, 2)
  for (const device of devices) expect(await device.through('shared/a')).toEqual(topics.slice(3))
  const stored = await Promise.all(topics.map((one) => storeOf(b).subscriptionsByTopic(one)))
  expect(stored.map(({ length }) => length)).toEqual([0, 0, 0, 1, 1])
})

scenario('UNSUBSCRIBE of a granted filter spares the request', async ({ b, sensor }) => {
  b.authorizeSubscribe = (_, wanted, done) =>
    done(null, { ...wanted, topic: wanted.topic === 'asked' ? 'granted' : wanted.topic })
  const [restored, both] = [new Device('restored'), new Device('both')]
  const devices = [restored, both, new Device('clean', { clean: true })]
  for (const device of devices) await (await device.connect(b)).subscribe(['asked', 'end'], 1)
  await restored.connect(b)
  await both.subscribe('granted', 1)
  for (const filter of ['granted', 'asked']) {
    for (const device of devices) await device.unsubscribe(filter)
    await sensor.publish('granted', `without ${filter}`, 2)
  }
  await sensor.publish('end', 'end', 2)
  for (const one of devices) expect(await one.through('end')).toEqual(['without granted', 'end'])
})

scenario('filters with one grant and several QoS deliver once', async ({ b, sensor }) => {
  b.authorizeSubscribe = (_, wanted, done) => done(null, { ...wanted, topic: 'ours/#' })
  const [falling, rising] = [new Device('falling'), new Device('rising')]
  // A reconnect restores the filters in the order of their names.
  await (await (await falling.connect(b)).subscribe('a', 2)).subscribe('b', 0)
  await (await (await rising.connect(b)).subscribe('a', 0)).subscribe('b', 2)
  const deliver = async (payload: string): Promise<void> => {
    await sensor.publish('ours/t', payload, 2)
    for (const device of [falling, rising]) {
      await device.through(payload)
      await device.connect(b)
    }
  }
  await deliver('subscribed')
  await deliver('restored')
  await Promise.all([falling.unsubscribe('a'), rising.unsubscribe('b')])
  await deliver('left')
  await deliver('last')
  for (const { payloads, received } of [falling, rising]) {
    expect(payloads).toEqual(['subscribed', 'restored', 'left', 'last'])
    expect(received.slice(0, 2).map(({ qos }) => qos)).toEqual([2, 2])
  }
})

scenario('a rewritten grant lasts through reconnects until UNSUBSCRIBE', async ({ b, sensor }) => {
  // The hook would refuse the first granted filter, and grant the second one as it is.
  const answers: Record<string, string> = { x: 'ours/x', y: 'ours/y', 'ours/y': 'ours/y', z: 'z' }
  b.authorizeSubscribe = (_, wanted, done) => {
    const topic = answers[wanted.topic]
    done(null, topic === undefined ? null : { ...wanted, topic })
  }
  const device = await (await new Device('x').connect(b)).subscribe(['x', 'y', 'z'], 2)
  for (const topic of ['ours/x', 'ours/y']) {
    await device.connect(b)
    await sensor.publish(topic, topic, 2)
    await device.through(topic)
  }
  for (const filter of ['x', 'y']) await device.unsubscribe(filter)
  for (const topic of ['ours/x', 'ours/y', 'z']) await sensor.publish(topic, topic, 2)
  expect(await device.through('z')).toEqual(['ours/x', 'ours/y', 'z'])
  expect(await storeOf(b).subscriptionsByClient({ id: 'x' })).toEqual([{ topic: 'z', qos: 2 }])
})

scenario('a rewritten filter does not change the QoS of its own topic', async ({ b, sensor }) => {
  b.authorizeSubscribe = (_, wanted, done) =>
    done(null, { ...wanted, topic: wanted.topic === 't' ? 'ours/t' : wanted.topic })
  const device = await (await new Device('x').connect(b)).subscribe(['t', '+'], 1)
  await sensor.publish('t', 'one', 1)
  await device.through('one')
  await sensor.publish('t', 'two', 2)
  await device.through('two')
  // Only aedes 2 lowers the QoS to that of a filter with a wildcard.
  expect(device.received.map(({ qos }) => qos)).toEqual([1, isAedes1(b) ? 2 : 1])
})

scenario('a withdrawn grant does not count towards maxSubscriptions', async (fixture) => {
  const { kv, start, sensor } = fixture
  const broker = await start(kv, 'c', { maxSubscriptions: 2 })
  let answers = 0
  broker.authorizeSubscribe = (_, wanted, done) => done(null, { ...wanted, topic: `${++answers}` })
  const device = await new Device('x').connect(broker)
  for (const filter of ['t', 't', 't', 'u']) await device.subscribe(filter, 1)
  for (const topic of '1234') await sensor.publish(topic, topic, 1)
  expect(await device.through('4')).toEqual(['3', '4'])
  await closeBroker(broker)
})

scenario('a refused filter stays stored until its queue is dropped', async ({ a, b, sensor }) => {
  const device = await (await new Device('x').connect(b)).subscribe(['refused', 'kept'], 1)
  device.drop()
  for (const topic of ['refused', 'kept']) await sensor.publish(topic, topic, 2)
  // The first connection breaks while the hook is deciding.
  b.authorizeSubscribe = (client, wanted, done) => {
    if (wanted.topic !== 'refused') return
    done(null, null)
    client.close()
  }
  await device.connect(b)
  await sensor.publish('refused', 'later', 2)
  a.authorizeSubscribe = (_, wanted, done) => done(null, wanted.topic === 'kept' ? wanted : null)
  expect(await (await device.connect(a)).through('kept')).toEqual(['kept'])
})

scenario('a message is queued with the highest QoS that matches', async ({ b, sensor }) => {
  const device = await (await new Device('x').connect(b)).subscribe(['a/#', 'b/+'], 1)
  await device.subscribe(['a/+', 'b/#'], 2)
  device.drop()
  for (const topic of ['a/1', 'b/1']) await sensor.publish(topic, topic, 2)
  await (await device.connect(b)).through('b/1')
  expect(device.received.map(({ qos }) => qos)).toEqual([2, 2])
})

scenario('a retained message is released after a reconnect', async ({ sim, a, b, sensor }) => {
  await sensor.publish('t', 'retained', 2, true)
  const device = await new Device('x').connect(b)
  device.getsReleases = false
  await (await device.subscribe('t', 2)).through('retained')
  await sim.sleep(200)
  device.getsReleases = true
  await device.connect(a)
  // The client drops a message whose identifier it still holds.
  for (const payload of ['one', 'two']) await sensor.publish('t', payload, 2)
  expect(await device.through('two')).toEqual(['retained', 'one', 'two'])
})

scenario('a message that authorizeForward refuses takes no other along', async (fixture) => {
  const { sim, a, b, sensor } = fixture
  b.authorizeForward = (_, packet) => (`${packet.payload}` === 'refused' ? null : packet)
  const device = await subscriber(b, 't')
  device.acknowledges = false
  for (const payload of ['one', 'refused', 'two']) await sensor.publish('t', payload, 1)
  expect(await device.through('two')).toEqual(['one', 'two'])
  await sim.sleep(200)
  device.received.length = 0
  const queued = isAedes1(b) ? ['one', 'refused', 'two'] : ['one', 'two']
  expect(await (await device.connect(a)).through('two')).toEqual(queued)
})

scenario('MQTT 5 is refused, also after the program assigns preConnect', async ({ a, b }) => {
  b.preConnect = (_client, _packet, done) => done(null, true)
  for (const broker of [a, b]) {
    const refused = once(broker, 'connectionError')
    const device = await new Device('x', { protocolVersion: 5 }).connect(broker)
    expect([device.returnCode, device.isClosed]).toEqual([1, true])
    expect((await refused)[1].message).toBe('unacceptable protocol version')
    const older = new Device('x', { protocolId: 'MQIsdp', protocolVersion: 3 })
    expect((await older.connect(broker)).returnCode).toBe(0)
  }
})
