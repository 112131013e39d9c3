import type { Aedes } from 'aedes'
import { test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { Persistence } from '../../../src/layers/aedes/api.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { Device } from '../../support/mqtt/device.ts'
import { closeBroker, STARTERS, type StartBroker } from '../../support/mqtt/traffic.ts'

interface Fixture {
  readonly sim: Simulation
  readonly kv: KeyMesh
  readonly a: Aedes
  readonly b: Aedes
  /** Connected to `a`. */
  readonly sensor: Device
  /** Starts a further broker with the same version of aedes. */
  readonly start: StartBroker
}

/** Runs once with each supported major version of aedes. */
export function scenario(name: string, run: (fixture: Fixture) => Promise<void>): void {
  test.each([1, 2] as const)(`${name}, with aedes %i`, async (version) => {
    const start = STARTERS[version]
    await simulate({ seed: 1, nodes: 1, partitions: 2, timeLimit: 60_000 }, async (sim) => {
      const [kv, other] = sim.clients
      const [a, b] = await Promise.all([start(kv, 'a'), start(other, 'b')])
      await run({ sim, kv, a, b, start, sensor: await new Device('sensor').connect(a) })
      await Promise.all([a, b].map(closeBroker))
    })
  })
}

export async function subscriber(broker: Aedes, filter: string, clean = false): Promise<Device> {
  const device = await new Device(`{%${filter}} ${clean}`, { clean }).connect(broker)
  return await device.subscribe(filter, 2)
}

export const storeOf = (broker: Aedes): Persistence => Reflect.get(broker, 'persistence')
