import type { ComponentChildren } from 'preact'
import { useMemo, useState } from 'preact/hooks'
import { sum } from '../../../base/platform/sum.ts'
import type { NodeStatus } from '../../../base/protocol/inspection/api.ts'
import { stateOf } from '../cluster/nodes.ts'
import { Icon } from '../components/icon.tsx'
import type { Parent } from '../components/layout.tsx'
import { UserText } from '../components/user-text.tsx'
import { useSession } from '../connection/session.ts'
import { count, duration, percent, plural, rate } from '../text/format.ts'
import { cellOf, type Partition } from './map-layout.ts'
import { type PointerAt, pointerShare } from './pointer.ts'

interface Grid {
  readonly columns: readonly (readonly Partition[])[]
  /** The index of the highlighted column. */
  readonly selected: number
  readonly choose: (partition: number | undefined) => void
}

interface RowsProps {
  readonly nodes: readonly NodeStatus[]
  readonly grid: Grid
}

/** A larger cluster has one row per zone, which can be expanded. */
const NODE_ROWS_MAX = 24

export function NodeRows({ nodes, grid }: RowsProps) {
  const zones = [...Map.groupBy(nodes, ({ zone }) => zone)]
  const rows =
    nodes.length > NODE_ROWS_MAX && zones.length > 1
      ? zones.map(([zone, members]) => <ZoneRows key={zone} nodes={members} grid={grid} />)
      : nodes.map((node) => (
          <Row key={node.id} nodes={[node]} grid={grid}>
            <NodeName node={node} />
          </Row>
        ))
  return <>{rows}</>
}

function ZoneRows({ nodes, grid }: RowsProps) {
  const [isOpen, setOpen] = useState(false)
  const down = nodes.filter(({ reachable }) => !reachable).length
  return (
    <>
      <Row nodes={nodes} grid={grid}>
        <Icon name={down > 0 ? 'bad' : 'ok'} />
        <button type="button" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
          <UserText text={nodes[0]?.zone || 'No zone'} />
        </button>
        <small>{down > 0 ? `${down} down` : plural(nodes.length, 'node')}</small>
      </Row>
      {isOpen && <NodeRows nodes={nodes} grid={grid} />}
    </>
  )
}

function NodeName({ node }: { node: NodeStatus }) {
  const { live, now, nameOf } = useSession()
  const { tone, label } = stateOf(node)
  const since = node.reachable ? undefined : live.stats?.downSince[node.id]
  return (
    <>
      <Icon name={tone} />
      <b title={node.id}>{nameOf(node.id)}</b>
      <small class={`is-${tone}`}>
        {label === 'up' ? <UserText text={node.zone} /> : label} {since && duration(now - since, 1)}
      </small>
    </>
  )
}

function Row({ nodes, grid, children }: RowsProps & Parent) {
  const { stats } = useSession().live
  const reports = stats?.nodes.filter((report) => nodes.some(({ id }) => id === report.id)) ?? []
  const disks = reports.flatMap(({ diskUsed }) => diskUsed ?? [])
  const cells = useMemo(
    () => grid.columns.map((column) => <i class={`cell ${cellOf(column, nodes) ?? ''}`} />),
    [grid.columns]
  )
  const facts = {
    Leads: count(sum(nodes.map(({ leads }) => leads))),
    Replicas: count(sum(nodes.map(({ replicas }) => replicas))),
    Lag: stats && rate(sum(nodes.map(({ id }) => stats.lag[id] ?? 0))),
    'Requests/s': reports.length > 0 && rate(sum(reports.map(({ requests }) => requests))),
    Disk: disks.length > 0 && percent(Math.max(...disks))
  }
  return (
    <tr>
      <th scope="row" class="map-name">
        {children}
      </th>
      <Cells grid={grid} cells={cells} />
      {Object.entries(facts).map(([name, value]) => (
        <td class="map-fact" data-name={name}>
          {value || '–'}
        </td>
      ))}
    </tr>
  )
}

function Cells({
  grid: { columns, selected, choose },
  cells
}: {
  grid: Grid
  cells: ComponentChildren
}) {
  const pick = (event: PointerAt): void => {
    const column = columns[Math.floor(pointerShare(event) * columns.length)]
    const weakest = column?.reduce((a, b) => (b.liveReplicas < a.liveReplicas ? b : a))
    if (weakest !== undefined) choose(weakest.partition)
  }
  const style = { '--columns': String(columns.length), '--selected': String(selected) }
  return (
    <td class="map-cells" style={style} onPointerDown={pick}>
      {cells}
    </td>
  )
}

export function LoadRow({ grid }: { grid: Grid }) {
  const requests = useSession().live.load?.requests.map((value) => value ?? 0) ?? []
  const loads = grid.columns.map((column) =>
    Math.max(...column.map(({ partition }) => requests[partition] ?? 0))
  )
  const top = Math.max(1, ...requests)
  const peak = Math.max(0, ...requests)
  const cells = loads.map((load) => (
    <i class={load === top ? 'cell leads' : 'cell load'} style={{ height: percent(load / top) }} />
  ))
  return (
    <tr class="is-load">
      <th scope="row" class="map-name">
        <b>Load</b>
        <small>requests per partition</small>
      </th>
      <Cells grid={grid} cells={cells} />
      <td class="map-note" colSpan={5}>
        {peak > 0
          ? `Busiest: partition ${requests.indexOf(peak)}, ${rate(peak)} requests/s`
          : 'No requests'}
      </td>
    </tr>
  )
}
