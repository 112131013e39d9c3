import { Aedes, type AedesOptions } from 'aedes'
import { Aedes as Aedes1 } from 'aedes-1'
import { expect } from 'vitest'
import type { KeyMesh, Runtime } from '../../../src/client/api/api.ts'
import { emitter, persistence } from '../../../src/layers/aedes/index.ts'
import { Device } from './device.ts'

const HOUR_MS = 3_600_000
const STEP_MS = 200
const BURST = 3

export type StartBroker = (kv: KeyMesh, id: string, options?: AedesOptions) => Promise<Aedes>

/** aedes uses real timers and random ids, which would make a simulation differ between runs. */
function starterOf(version: typeof Aedes): StartBroker {
  return (kv, id, options = {}) =>
    version.createBroker({
      id,
      heartbeatInterval: HOUR_MS,
      connectTimeout: HOUR_MS,
      drainTimeout: 0,
      preConnect: (client, _, done) => {
        Object.assign(client, { _nextId: 1 })
        done(null, true)
      },
      mq: options.mq ?? emitter(kv),
      persistence: persistence(kv),
      ...options
    })
}

export const startBroker = starterOf(Aedes)

/** By the major version of aedes. The tests use only what both versions have. */
export const STARTERS = { 1: starterOf(Aedes1 as unknown as typeof Aedes), 2: startBroker } as const

export const closeBroker = (broker: Aedes) => new Promise<void>((done) => broker.close(done))

/**
 * Publishes readings at QoS 2 until `faults` resolves, while one publisher and one subscriber move
 * between the brokers. Every subscriber must get every reading once, and those of the stationary
 * publisher in order. Only the first two brokers have to stay alive. Returns the number of
 * readings.
 */
export async function checkTraffic(
  runtime: Runtime,
  brokers: readonly [Aedes, Aedes, ...Aedes[]],
  faults: () => Promise<void>
): Promise<number> {
  const [first, second] = brokers
  const fixed = await new Device('fixed').connect(first)
  const mobile = await new Device('mobile').connect(second)
  const [roaming, offline] = [new Device('roaming'), new Device('offline')]
  const subscribers = [roaming, offline, new Device('clean', { clean: true })]
  for (const device of subscribers) await (await device.connect(second)).subscribe('readings/#', 2)
  offline.drop()
  const move = (device: Device, choices: number, probability: number): void => {
    if (!device.isClosed && runtime.random() >= probability) return
    if (runtime.random() < 0.5) device.drop()
    void device.connect(brokers[Math.floor(runtime.random() * choices)] ?? first)
  }
  const sent: string[] = []
  let completed = 0
  const publish = (device: Device, name: string): void => {
    const payload = `${name} ${sent.length}`
    sent.push(payload)
    void device.publish(`readings/${name}`, payload, 2).then(() => completed++)
  }
  const ended = faults().then(() => true)
  do {
    for (let i = 0; i < BURST && sent.length - completed < 40; i++) {
      publish(fixed, 'fixed')
      publish(mobile, 'mobile')
    }
    // Move while the packets are under way.
    await runtime.sleep(runtime.random() * 30)
    move(roaming, brokers.length, 0.3)
    move(mobile, 2, 0.1)
  } while (!(await Promise.race([ended, runtime.sleep(STEP_MS)])))
  void roaming.connect(first)
  const isComplete = ({ payloads }: Device): boolean => new Set(payloads).size === sent.length
  while (completed < sent.length || !subscribers.every(isComplete)) {
    for (const device of [mobile, roaming, offline]) move(device, 2, 0)
    await runtime.sleep(STEP_MS)
  }
  const isFixed = (payload: string): boolean => payload.startsWith('fixed')
  for (const { payloads } of subscribers) {
    expect(payloads.toSorted()).toEqual(sent.toSorted())
    expect(payloads.filter(isFixed)).toEqual(sent.filter(isFixed))
  }
  return sent.length
}
