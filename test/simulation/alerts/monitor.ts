import { overrideDisk } from '../../../src/base/platform/disk.ts'
import { NODE_METRICS } from '../../../src/core/server/metrics/node.ts'
import { DiskCounts, meteredDisk } from '../../../src/core/storage/disk/disk-metrics.ts'
import { metricsText } from '../../../src/interfaces/http/metrics.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Incident } from '../../support/alerts/incident.ts'
import { MINUTE_MS, SCRAPE_MS } from '../../support/alerts/promtool.ts'
import { Recording } from '../../support/alerts/recording.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

const diskCounts = new WeakMap<SimulatedNode, DiskCounts>()

/** Times the syncs of the disks, as `startNode` does. Call it before the nodes boot. */
export function meterDisks({ nodes, sim }: SimulatedCluster): void {
  const { clock } = sim.spawn('disk meter')
  for (const node of nodes) {
    const counts = new DiskCounts()
    const plain = overrideDisk(node.disk, { open: node.disk.open.bind(node.disk) })
    node.disk.open = meteredDisk(plain, clock, counts).open
    diskCounts.set(node, counts)
  }
}

/** Scrapes the nodes that run now, every 15 s of virtual time. */
export class Monitor {
  targets: readonly SimulatedNode[]
  /** Changes the text of a scrape before it is recorded. */
  rescale = (text: string): string => text
  readonly recording: Recording
  readonly #cluster: SimulatedCluster
  readonly #startedAt: number

  constructor(cluster: SimulatedCluster) {
    const { sim, nodes } = cluster
    this.targets = nodes.filter(({ server }) => server !== undefined)
    this.#cluster = cluster
    this.recording = new Recording(sim.unixStart + sim.now)
    this.#startedAt = sim.now
    const process = sim.spawn('prometheus')
    const scrape = (): void => {
      const texts = this.targets.map((node) => [node.name, this.#textOf(node)])
      this.recording.add(Object.fromEntries(texts))
      sim.schedule(process, SCRAPE_MS, 'scrape', scrape)
    }
    sim.schedule(process, 0, 'scrape', scrape)
  }

  /** The time since the first scrape. */
  get nowMs(): number {
    return this.#cluster.sim.now - this.#startedAt
  }

  /** Ends just after a scrape, if the time so far is a whole number of minutes. */
  run(minutes: number): void {
    const { sim } = this.#cluster
    sim.runUntil(sim.now + minutes * MINUTE_MS + 1)
  }

  /** Runs up to the first evaluation of the rules after `minutes` more. Cause the fault then. */
  healthyFor(minutes: number): Incident {
    this.run(Math.ceil(this.nowMs / MINUTE_MS) + minutes - this.nowMs / MINUTE_MS)
    return new Incident(this.recording)
  }

  #textOf(node: SimulatedNode): string | undefined {
    const { server } = node
    if (server === undefined) return undefined
    const disk = diskCounts.get(node) ?? new DiskCounts()
    const source = { server, disk, traffic: [], logLinesDropped: 0 }
    return this.rescale(metricsText(NODE_METRICS, source))
  }
}
