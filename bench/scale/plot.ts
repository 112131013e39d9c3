import { AXIS_COLOURS, COLOURS, INK, toSvg } from '../rig/chart.ts'
import type { Traffic } from './large-cluster.ts'

export interface Line {
  readonly nodes: number
  readonly partitions: number
  /** Virtual ms until every partition had a leader. */
  readonly formedMs: number
  /** What all nodes together had sent by then. */
  readonly formedBytes: number
  /** Per node and second. */
  readonly idle: Traffic
  readonly loaded: Traffic
}

/** How the traffic of one node grows with the cluster, as SVG. */
export async function plot(lines: readonly Line[]): Promise<string> {
  const values = lines.flatMap(({ nodes, partitions, idle, loaded }) => {
    const size = `${nodes} nodes, ${partitions} partitions`
    return [
      { nodes, size, load: 'idle', frames: idle.frames, kib: idle.bytes / 1024 },
      { nodes, size, load: 'under load', frames: loaded.frames, kib: loaded.bytes / 1024 }
    ]
  })
  const chart = (field: string, title: string) => ({
    width: 260,
    height: 200,
    mark: { type: 'line' as const, point: true },
    encoding: {
      x: { field: 'nodes', type: 'quantitative' as const, title: 'nodes' },
      y: { field, type: 'quantitative' as const, title },
      color: {
        field: 'load',
        type: 'nominal' as const,
        scale: { range: Object.values(COLOURS) },
        legend: { title: null, orient: 'top' as const }
      }
    }
  })
  return await toSvg({
    data: { values },
    hconcat: [
      chart('frames', 'frames per second per node'),
      chart('kib', 'KiB per second per node')
    ],
    config: { view: { stroke: null }, axis: AXIS_COLOURS, legend: { labelColor: INK } }
  })
}
