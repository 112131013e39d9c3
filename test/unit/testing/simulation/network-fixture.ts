import { expect } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { SimulatedNetwork } from '../../../../src/testing/simulation/network.ts'
import { type Process, Simulator } from '../../../../src/testing/simulation/simulator.ts'
import { Recorder } from '../../../support/transport/transport-harness.ts'

export interface Peer {
  readonly peer: string
  readonly address: string
  process: Process
  recorder: Recorder
}

/** Processes on a simulated network, each with a recorder. */
export class NetworkFixture {
  readonly sim: Simulator
  readonly network: SimulatedNetwork
  #starts = 0

  constructor(seed: string) {
    this.sim = new Simulator(seed)
    this.network = new SimulatedNetwork(this.sim)
  }

  peer(name: string): Peer {
    const address = `/ip4/10.0.0.${name.charCodeAt(0)}/tcp/7101`
    return { peer: name, address, ...this.#start(name, address) }
  }

  kill(peer: Peer): void {
    peer.process.end()
    this.network.onKilled(peer.process)
  }

  restart(peer: Peer): void {
    Object.assign(peer, this.#start(peer.peer, peer.address))
  }

  run(ms: number): void {
    this.sim.runUntil(this.sim.now + ms)
  }

  link(a: Peer, b: Peer): void {
    a.recorder.transport.dial(b.address)
    const linked = (): boolean => a.recorder.links.has(b.peer) && b.recorder.links.has(a.peer)
    expect(this.sim.runWhile(this.sim.now + 1_000, linked)).toBe(true)
  }

  #start(name: string, address: string): { process: Process; recorder: Recorder } {
    const process = this.sim.spawn(`${name}${++this.#starts}`)
    const transport = this.network.endpoint(process, name, 'node', address)
    return { process, recorder: new Recorder(transport, `hello of ${process.name}`) }
  }
}

export const numbers = (peer: Peer): number[] => peer.recorder.texts().map(Number)

export function send(from: Peer, to: Peer, text: string | number): boolean {
  return from.recorder.transport.send(to.peer, [utf8(`${text}`)])
}
