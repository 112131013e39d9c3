import { useState } from 'preact/hooks'
import type { ClusterStatus, NodeStatus } from '../../../base/protocol/inspection/api.ts'
import { Button } from '../components/controls.tsx'
import { Icon } from '../components/icon.tsx'
import { Meter, type Parent, Scroll, Section } from '../components/layout.tsx'
import { Table } from '../components/table.tsx'
import { UserText } from '../components/user-text.tsx'
import { useSession } from '../connection/session.ts'
import { count, duration, percent, plural, rate, size } from '../text/format.ts'
import { AddNodeDialog } from './add-node.tsx'
import { LeaderDialog } from './leader-dialog.tsx'
import { type NodeAction, NodeDialog, RestartDialog } from './node-dialogs.tsx'
import { dataSizes, NodeDetails } from './node-figures.tsx'
import { shortId, sortedMembers, stateOf } from './nodes.ts'

type OpenDialog =
  | { action: 'add' | 'leader'; node?: undefined }
  | { action: NodeAction | 'Restart'; node: NodeStatus }

const COLUMNS = {
  Node: '',
  State: '',
  Zone: '',
  Leads: 'number',
  Replicas: 'number',
  Weight: 'number',
  Busy: 'number',
  'Req/s': 'number',
  CPU: 'number',
  Memory: 'number',
  Data: 'number',
  Disk: '',
  Actions: 'number'
}

const isLeaving = ({ state }: NodeStatus): boolean => state === 'draining' || state === 'removing'

export function NodeTable({ cluster }: { cluster: ClusterStatus }) {
  const { identity, nameOf, live } = useSession()
  const sizes = live.load && dataSizes(cluster, live.load)
  const [dialog, open] = useState<OpenDialog>()
  const onClose = (): void => open(undefined)
  const nodes = sortedMembers(cluster, nameOf)
  const { replicas } = cluster.settings
  const hasSpare = nodes.filter((node) => !isLeaving(node)).length > replicas
  const note = `To keep ${plural(replicas, 'replica')}, add a node before you drain or remove one.`
  const buttons = identity.admin && (
    <>
      {nodes.length > 1 && (
        <Button onClick={() => open({ action: 'leader' })}>Change a leader…</Button>
      )}
      <Button kind="main" onClick={() => open({ action: 'add' })}>
        Add a node…
      </Button>
    </>
  )
  const actions = (node: NodeStatus) =>
    actionsFor(node, hasSpare).map((action) => (
      <Button
        kind="quiet"
        label={`${action} ${nameOf(node.id)}`}
        onClick={() => open({ action, node })}
      >
        {action}…
      </Button>
    ))
  return (
    <Section title="Nodes" note={identity.admin && !hasSpare && note} action={buttons}>
      <Scroll label="Table of nodes">
        <Table class="list nodes" columns={COLUMNS}>
          {nodes.map((node) => (
            <Row key={node.id} node={node} dataBytes={sizes && (sizes.get(node.id) ?? 0)}>
              {identity.admin && actions(node)}
            </Row>
          ))}
        </Table>
      </Scroll>
      {dialog && <ChosenDialog dialog={dialog} cluster={cluster} onClose={onClose} />}
    </Section>
  )
}

function ChosenDialog({
  dialog,
  cluster,
  onClose
}: {
  dialog: OpenDialog
  cluster: ClusterStatus
  onClose: () => void
}) {
  if (dialog.action === 'add') return <AddNodeDialog cluster={cluster} onClose={onClose} />
  if (dialog.node === undefined)
    return <LeaderDialog cluster={cluster} partition={0} onClose={onClose} />
  if (dialog.action === 'Restart') return <RestartDialog node={dialog.node} onClose={onClose} />
  return <NodeDialog action={dialog.action} node={dialog.node} onClose={onClose} />
}

function actionsFor(node: NodeStatus, hasSpare: boolean): (NodeAction | 'Restart')[] {
  const actions = [
    ['Restart', !node.reachable],
    ['Drain', hasSpare && node.reachable && node.state === 'up'],
    ['Undrain', isLeaving(node)],
    ['Remove', node.state === 'draining' || (hasSpare && node.state !== 'removing')]
  ] as const
  return actions.flatMap(([action, isPossible]) => (isPossible ? action : []))
}

function Row({
  node,
  dataBytes,
  children
}: Parent & { node: NodeStatus; dataBytes: number | undefined }) {
  const { live, now, nameOf } = useSession()
  const { tone, label } = stateOf(node)
  const stats = live.stats?.nodes.find(({ id }) => id === node.id)
  const downSince = node.reachable ? undefined : live.stats?.downSince[node.id]
  return (
    <>
      <tr>
        <th scope="row">
          <Icon name={tone} /> {nameOf(node.id)} <small>{shortId(node.id)}</small>
        </th>
        <td class={`is-${tone}`}>
          {label} {downSince && `for ${duration(now - downSince)}`}
        </td>
        <td data-name="Zone">
          <UserText text={node.zone || '–'} />
        </td>
        <Figure name="Leads" value={node.leads} format={count} />
        <Figure name="Replicas" value={node.replicas} format={count} />
        <Figure name="Weight" value={node.weight ?? 1} format={String} />
        <Figure name="Busy" value={stats?.load?.busy} format={percent} />
        <Figure name="Requests/s" value={stats?.load?.requests} format={rate} />
        <Figure name="CPU" value={stats?.cpu} format={percent} />
        <Figure name="Memory" value={stats?.memoryBytes} format={size} />
        <Figure name="Data" value={dataBytes} format={size} />
        <td data-name="Disk">
          {typeof stats?.diskUsed === 'number' ? (
            <>
              <Meter share={stats.diskUsed} /> {percent(stats.diskUsed)}
            </>
          ) : (
            '–'
          )}
        </td>
        <td class="number acts">{children}</td>
      </tr>
      <tr class="addresses">
        <td colSpan={Object.keys(COLUMNS).length}>
          <NodeDetails node={node} stats={stats} />
        </td>
      </tr>
    </>
  )
}

function Figure({
  name,
  value = Number.NaN,
  format
}: {
  name: string
  value: number | undefined
  format: (value: number) => string
}) {
  return (
    <td class="number" data-name={name}>
      {Number.isNaN(value) ? '–' : format(value)}
    </td>
  )
}
