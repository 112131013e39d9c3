import { useLayoutEffect, useMemo, useState } from 'preact/hooks'
import type { ClusterStatus } from '../../../base/protocol/inspection/api.ts'
import { LeaderDialog } from '../cluster/leader-dialog.tsx'
import { sortedMembers } from '../cluster/nodes.ts'
import { Button, Search } from '../components/controls.tsx'
import { Problem, Section } from '../components/layout.tsx'
import { Table } from '../components/table.tsx'
import { useLoad, useSession } from '../connection/session.ts'
import { locate } from '../keys/records.ts'
import { unescapeBytes } from '../text/bytes.ts'
import { list, plural, rate, size } from '../text/format.ts'
import {
  cellOf,
  columnsOf,
  othersInLog,
  type Partition,
  ROLE_ORDER,
  ROLES,
  type Role,
  sharingOf
} from './map-layout.ts'
import { LoadRow, NodeRows } from './map-rows.tsx'

const FACTS = {
  Leads: 'map-fact',
  Replicas: 'map-fact',
  Lag: 'map-fact',
  'Requests/s': 'map-fact',
  Disk: 'map-fact'
}

/** Has a row for each node and a column for each partition. */
export function PartitionMap({ cluster }: { cluster: ClusterStatus }) {
  const { nameOf } = useSession()
  const [chosen, choose] = useState<number>()
  const [key, setKey] = useState('')
  const found = useLoad(
    async (api, signal) => (key === '' ? undefined : await locate(api, unescapeBytes(key), signal)),
    [key]
  )
  useLayoutEffect(() => choose(found.value?.partition), [found.value])
  const { nodes, columns, roles } = useMemo(() => {
    const nodes = sortedMembers(cluster, nameOf)
    const columns = columnsOf(cluster.partitions, nodes)
    return {
      nodes,
      columns,
      roles: new Set(nodes.flatMap((node) => columns.map((column) => cellOf(column, [node]))))
    }
  }, [cluster, nameOf])
  const ordered = columns.flat()
  const selected = ordered.find(({ partition }) => partition === chosen) ?? ordered[0]
  if (selected === undefined) return null
  const grid = {
    columns,
    selected: columns.findIndex((column) => column.includes(selected)),
    choose
  }
  const grouping = ordered.length > columns.length ? `, ${columns[0]?.length} per column` : ''
  const heading = `${plural(ordered.length, 'partition')} by preferred leader${grouping}`
  return (
    <Section
      title="Where the data is"
      note={sharingOf(cluster.partitions)}
      action={<Search label="Locate a key" value={key} onValue={setKey} />}
    >
      <Problem message={found.error} />
      <Table
        class={nodes.length > 6 ? 'map is-dense' : 'map'}
        columns={{ Node: '', [heading]: '', ...FACTS }}
      >
        <NodeRows nodes={nodes} grid={grid} />
        <LoadRow grid={grid} />
      </Table>
      <Slider ordered={ordered} selected={selected} choose={choose} />
      <div class="map-foot">
        <Selection cluster={cluster} selected={selected} />
        <Legend roles={roles} />
      </div>
    </Section>
  )
}

interface SliderProps {
  readonly ordered: readonly Partition[]
  readonly selected: Partition
  readonly choose: (partition: number | undefined) => void
}

function Slider({ ordered, selected, choose }: SliderProps) {
  return (
    <div class="map-slider" style={{ '--steps': String(ordered.length) }}>
      <input
        type="range"
        aria-label="Partition"
        aria-valuetext={`Partition ${selected.partition}`}
        max={ordered.length - 1}
        value={ordered.indexOf(selected)}
        onInput={(event) => choose(ordered[event.currentTarget.valueAsNumber]?.partition)}
      />
    </div>
  )
}

function Selection({ cluster, selected }: { cluster: ClusterStatus; selected: Partition }) {
  const { live, identity, nameOf } = useSession()
  const [isOpen, setOpen] = useState(false)
  const { partition, leader, replicas, liveReplicas, moving } = selected
  const requests = live.load?.requests[partition]
  const bytes = live.load?.bytes[partition]
  const others = othersInLog(cluster.partitions, selected)
  return (
    <div class="map-selection">
      <output>
        <b>Partition {partition}</b>{' '}
        {leader === null ? <b class="is-bad">has no leader</b> : `led by ${nameOf(leader)}`}
      </output>
      <span
        class={liveReplicas < replicas.length ? 'is-warn' : ''}
        title={list(replicas.map(({ node }) => nameOf(node)))}
      >
        {liveReplicas} of {plural(replicas.length, 'replica')}
      </span>
      {others > 0 && (
        <span>
          in log {selected.log} with {plural(others, 'other')}
        </span>
      )}
      {moving && (
        <span>
          moving to {list(moving.to.map(nameOf))}; {size(moving.sentBytes)} sent
        </span>
      )}
      {typeof requests === 'number' && <span>{rate(requests)} requests/s</span>}
      {typeof bytes === 'number' && <span>{size(bytes)}</span>}
      {identity.admin && liveReplicas > 1 && (
        <Button kind="quiet" onClick={() => setOpen(true)}>
          Change leader…
        </Button>
      )}
      {isOpen && (
        <LeaderDialog cluster={cluster} partition={partition} onClose={() => setOpen(false)} />
      )}
    </div>
  )
}

function Legend({ roles }: { roles: ReadonlySet<Role | undefined> }) {
  return (
    <ul class="legend">
      {ROLE_ORDER.filter((role) => roles.has(role)).map((role) => (
        <li>
          <i class={`cell ${role}`} />
          {ROLES[role]}
        </li>
      ))}
    </ul>
  )
}
