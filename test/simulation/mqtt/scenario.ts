import type { Aedes } from 'aedes'
import { test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { Persistence } from '../../../src/layers/aedes/api.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { Device } from '../../support/mqtt/device.ts'
import { closeBroker, startBroker } from '../../support/mqtt/traffic.ts'

interface Fixture {
  readonly sim: Simulation
  readonly kv: KeyMesh
  readonly a: Aedes
  readonly b: Aedes
  /** Connected to `a`. */
  readonly sensor: Device
}

export function scenario(name: string, run: (fixture: Fixture) => Promise<void>): void {
  test(name, async () => {
    await simulate({ seed: 1, nodes: 1, partitions: 2, timeLimit: 60_000 }, async (sim) => {
      const [kv, other] = sim.clients
      const [a, b] = await Promise.all([startBroker(kv, 'a'), startBroker(other, 'b')])
      await run({ sim, kv, a, b, sensor: await new Device('sensor').connect(a) })
      await Promise.all([a, b].map(closeBroker))
    })
  })
}

export async function subscriber(broker: Aedes, filter: string, clean = false): Promise<Device> {
  const device = await new Device(`{%${filter}} ${clean}`, { clean }).connect(broker)
  return await device.subscribe(filter, 2)
}

export const storeOf = (broker: Aedes): Persistence => Reflect.get(broker, 'persistence')
