import type { DiskFault } from '../../../src/base/platform/disk.ts'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { Entry, SnapshotMetadata } from '../../../src/core/raft/types.ts'
import { type NodeLog, openLog } from '../../../src/core/storage/log/log.ts'
import { SimulatedDisk } from '../../../src/testing/simulation/disk.ts'
import { type Process, Simulator } from '../../../src/testing/simulation/simulator.ts'

/** A log on a simulated disk that can lose power. */
export class LogHarness {
  readonly sim: Simulator
  readonly disk: SimulatedDisk
  readonly #segmentBytes: number
  #process: Process
  #restarts = 0
  log: NodeLog

  constructor(seed: string, segmentBytes = 4096) {
    this.sim = new Simulator(seed)
    this.disk = new SimulatedDisk(this.sim, 'disk')
    this.#segmentBytes = segmentBytes
    this.#process = this.sim.spawn('process 0')
    this.disk.attach(this.#process)
    this.log = openLog(this.disk, { segmentBytes })
  }

  /** Cuts the power and reopens the log. */
  crash(): void {
    this.#process.end()
    this.disk.crash(this.sim.random.fork(`crash ${this.#restarts}`))
    this.reopen()
  }

  /** Kills only the process, so unsynced writes stay in the page cache. */
  kill(): void {
    this.disk.kill()
    this.reopen()
  }

  reopen(): void {
    this.#process.end()
    this.#process = this.sim.spawn(`process ${++this.#restarts}`)
    this.disk.attach(this.#process)
    this.log = openLog(this.disk, { segmentBytes: this.#segmentBytes })
  }

  run(ms: number): void {
    this.sim.runUntil(this.sim.now + ms)
  }

  /** Commits and waits; returns the fault, if any. */
  commit(): DiskFault | undefined {
    let result: DiskFault | undefined | 'waiting' = 'waiting'
    this.log.commit((fault) => {
      result = fault
    })
    this.run(1000)
    if (result === 'waiting') throw new Error('the commit did not finish')
    return result
  }
}

export function snapshotAt(index: number, term: number): SnapshotMetadata {
  const members = [{ replica: 1, node: 'n1', voter: true }]
  return { index, term, configuration: { members } }
}

export function entry(index: number, term: number, text = `entry ${index} of ${term}`): Entry {
  return { index, term, kind: 'command', data: utf8(text) }
}

export function entries(from: number, count: number, term: number): Entry[] {
  return Array.from({ length: count }, (_, i) => entry(from + i, term))
}

/** The texts of the entries [from, to) of `group`. */
export function texts(log: NodeLog, group: number, from: number, to: number): unknown[] {
  return log.entries(group, from, to, Number.POSITIVE_INFINITY).map(({ data }) => utf8Text(data))
}
