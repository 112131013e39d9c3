import { useState } from 'preact/hooks'
import type { ClusterStatus } from '../../../base/protocol/inspection/api.ts'
import { Field } from '../components/controls.tsx'
import { type Closable, Dialog } from '../components/dialog.tsx'
import { Problem } from '../components/layout.tsx'
import { useSession } from '../connection/session.ts'

import { othersInLog } from '../overview/map-layout.ts'
import { plural } from '../text/format.ts'

interface LeaderDialogProps extends Closable {
  readonly cluster: ClusterStatus
  readonly partition: number
}

export function LeaderDialog({ cluster, partition, onClose }: LeaderDialogProps) {
  const { api, nameOf } = useSession()
  const [text, setText] = useState(String(partition))
  const [chosen, choose] = useState('')
  const group = cluster.partitions.find((each) => String(each.partition) === text.trim())
  const others = group ? othersInLog(cluster.partitions, group) : 0
  const followers = cluster.nodes
    .filter(({ id, state, reachable }) => reachable && state === 'up' && id !== group?.leader)
    .filter(({ id }) => group?.replicas.some(({ node, voter }) => voter && node === id))
    .map(({ id }) => [id, nameOf(id)] as const)
  const [node = '', name] = followers.find(([id]) => id === chosen) ?? followers[0] ?? []
  const transfer = () =>
    api.call(`/v1/cluster/partitions/${group?.partition}/leader`, {
      method: 'POST',
      body: JSON.stringify({ node })
    })
  const problem = group
    ? 'this partition has no follower that could lead'
    : `the partition must be a number from 0 to ${cluster.partitions.length - 1}`
  return (
    <Dialog
      title="Change the leader of a partition"
      confirm={`Make ${name ?? 'it'} the leader`}
      isBlocked={node === ''}
      onConfirm={transfer}
      onClose={onClose}
    >
      <div class="pair">
        <Field label="Partition" value={text} onValue={setText} />
        <Field label="New leader" choices={followers} value={node} onValue={choose} />
      </div>
      {group?.leader && (
        <p>
          {nameOf(group.leader)} leads it now. No data moves. Its requests wait during the handover,
          usually for less than a second.{' '}
          {others > 0 &&
            `Its log has ${plural(others, 'other partition')}, whose leader changes too.`}
        </p>
      )}
      {node === '' && <Problem message={problem} />}
    </Dialog>
  )
}
