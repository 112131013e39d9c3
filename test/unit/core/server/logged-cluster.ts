import { expect } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'
import { RecordingLogger } from '../../../support/server/recording-logger.ts'
import { SimulatedCluster } from '../../../support/simulation/simulated-cluster.ts'

export interface LoggedClusterOptions {
  readonly slowMs: number
  readonly debug?: boolean
}

/** A healthy simulated cluster of three nodes whose log lines are recorded. */
export class LoggedCluster {
  readonly log: RecordingLogger
  readonly cluster: SimulatedCluster

  constructor(seed: string, { slowMs, debug = false }: LoggedClusterOptions) {
    this.log = new RecordingLogger(debug)
    this.cluster = new SimulatedCluster(new Simulator(seed), {
      nodes: 3,
      replicas: 3,
      partitions: 2,
      clients: 1,
      limits: {},
      logger: this.log,
      slowMs
    })
    this.cluster.boot()
    expect(this.cluster.runTo(20_000, () => this.cluster.isHealthy)).toBe(true)
    // Creates the client's session and links.
    this.put('warm')
    this.cluster.run(2_000)
    this.log.lines.length = 0
  }

  put(key: string, timeoutMs = 20_000): void {
    const operation = { type: 'put', key: utf8(key), value: utf8('value') } as const
    let done = false
    this.cluster.clients[0]?.call({ kind: 'mutate', operation }, timeoutMs, () => {
      done = true
    })
    expect(this.cluster.runTo(timeoutMs + 1_000, () => done)).toBe(true)
  }

  get(key: string): void {
    let done = false
    const operation = { kind: 'get', key: utf8(key), consistency: 'strong' } as const
    this.cluster.clients[0]?.call(operation, 20_000, () => {
      done = true
    })
    expect(this.cluster.runTo(21_000, () => done)).toBe(true)
  }

  /** Added to each sync of all disks. */
  slowDisks(ms: number): void {
    for (const { disk } of this.cluster.nodes) disk.syncDelayMs = ms
  }
}
