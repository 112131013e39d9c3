import { useState } from 'preact/hooks'
import type { ClusterStatus } from '../../../base/protocol/inspection/api.ts'
import { Command, Field } from '../components/controls.tsx'
import { type Closable, Dialog } from '../components/dialog.tsx'
import { Notice } from '../components/layout.tsx'
import { useSession } from '../connection/session.ts'
import { isLocal, joinCommand } from './join-command.ts'
import { Plan, usePlan } from './plan.tsx'

const KEY_CHOICES = [
  ['yes', 'The cluster has one'],
  ['no', 'The cluster has none']
] as const

export function AddNodeDialog({ cluster, onClose }: Closable & { cluster: ClusterStatus }) {
  const { api, identity, nameOf } = useSession()
  const [before] = useState(cluster.nodes)
  const seed = cluster.nodes.find(({ id }) => id === identity.node)
  const isRemote = seed !== undefined && !isLocal(seed)
  const [zone, setZone] = useState('')
  const [hasKey, setHasKey] = useState(isRemote ? 'yes' : 'no')
  const added = {
    zone: zone.trim(),
    hasClusterKey: hasKey === 'yes',
    hasHttpToken: isRemote || (api.hasToken && identity.user === null)
  }
  const plan = usePlan({ add: 1, zone: added.zone || undefined })
  const joined = cluster.nodes.find((node) => !before.some(({ id }) => id === node.id))
  return (
    <Dialog title="Add a node" onClose={onClose}>
      <p>
        Run this on {isRemote ? 'the new machine' : 'the machine of this cluster'}
        {(added.hasClusterKey || added.hasHttpToken) &&
          ', with the secret files of the other nodes'}
        . The node gets its share of the data automatically. Add <code>--redis</code> or{' '}
        <code>--s3</code> with an address if it should serve that protocol.
      </p>
      <div class="pair">
        <Field label="Zone" placeholder="none" value={zone} onValue={setZone} />
        <Field label="Cluster key" choices={KEY_CHOICES} value={hasKey} onValue={setHasKey} />
      </div>
      {seed && <Command text={joinCommand(seed, before, added)} />}
      <Plan plan={plan} />
      <Notice tone={joined ? 'ok' : 'busy'}>
        {joined ? `${nameOf(joined.id)} has joined.` : 'Waiting for the node to join…'}
      </Notice>
    </Dialog>
  )
}
