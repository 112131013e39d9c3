import type { PeerId, Transport } from '../../src/base/transport/transport.ts'
import { SimulatedNetwork } from '../../src/testing/simulation/network.ts'
import { type Process, Simulator } from '../../src/testing/simulation/simulator.ts'
import type { TransportFixture } from '../support/transport/transport-harness.ts'

const TIMEOUT_MS = 60_000

export interface SimulatedFixture extends TransportFixture {
  readonly sim: Simulator
  readonly network: SimulatedNetwork
  processOf(peer: PeerId): Process
}

/** Creates transports on a simulated network. */
export function simulatedFixture(seed: string): SimulatedFixture {
  const sim = new Simulator(seed)
  const network = new SimulatedNetwork(sim)
  const processes = new Map<PeerId, Process>()
  let opened = 0
  const open = (role: 'node' | 'client', self?: PeerId): Promise<Transport> => {
    const number = ++opened
    const peer = self ?? `peer${number}`
    const process = sim.spawn(`${peer} incarnation ${number}`)
    processes.set(peer, process)
    const host = Number.parseInt(peer.slice('peer'.length), 10)
    const address = role === 'node' ? `/ip4/10.0.0.${host}/tcp/7101` : ''
    return Promise.resolve(network.endpoint(process, peer, role, address))
  }
  return {
    sim,
    network,
    open,
    processOf: (peer) => {
      const process = processes.get(peer)
      if (process === undefined) throw new Error(`unknown peer ${peer}`)
      return process
    },
    until: (condition, description) =>
      sim.runWhile(sim.now + TIMEOUT_MS, condition)
        ? Promise.resolve()
        : Promise.reject(new Error(`timed out waiting for ${description}`)),
    settle: () => Promise.resolve(sim.runUntil(sim.now + 10_000)),
    deadAddress: '/ip4/10.0.0.99/tcp/7101',
    close: () => Promise.resolve(sim.runUntil(sim.now + 10_000))
  }
}
