import type { NodeStatus } from '../../../base/protocol/inspection/api.ts'
import { Command } from '../components/controls.tsx'
import { type Closable, Dialog } from '../components/dialog.tsx'
import { useSession } from '../connection/session.ts'
import { isLocal } from './join-command.ts'
import { seedOf } from './nodes.ts'
import { isPlanned, Plan, usePlan } from './plan.tsx'

const ACTIONS = {
  Drain: {
    method: 'POST',
    path: '/drain',
    effect: 'Its replicas move to other nodes. It keeps serving, and you can undo this at any time.'
  },
  Undrain: {
    method: 'DELETE',
    path: '/drain',
    effect: 'It stays in the cluster and gets its share of the replicas again.'
  },
  Remove: {
    method: 'DELETE',
    path: '',
    effect: 'It exits once its replicas have moved. To rejoin, it needs an empty data directory.'
  }
} as const

export type NodeAction = keyof typeof ACTIONS

export function NodeDialog({
  action,
  node,
  onClose
}: Closable & { action: NodeAction; node: NodeStatus }) {
  const { api, nameOf } = useSession()
  const { method, path, effect } = ACTIONS[action]
  const plan = usePlan({ [action.toLowerCase()]: node.id })
  const label = `${action} ${nameOf(node.id)}`
  return (
    <Dialog
      title={`${label}?`}
      confirm={label}
      isDangerous={action === 'Remove'}
      isBlocked={!isPlanned(plan)}
      onConfirm={() => api.call(`/v1/cluster/nodes/${node.id}${path}`, { method })}
      onClose={onClose}
    >
      <p>{effect}</p>
      <Plan plan={plan} />
    </Dialog>
  )
}

export function RestartDialog({ node, onClose }: Closable & { node: NodeStatus }) {
  const { nameOf } = useSession()
  return (
    <Dialog title={`${nameOf(node.id)} is down`} onClose={onClose}>
      <p>
        Its last address was <code>{seedOf(node)}</code>. Check its log, and start it with the same
        data directory. With systemd:
      </p>
      <Command text={'journalctl -u keymesh -n 50\nsystemctl restart keymesh'} />
      {isLocal(node) && (
        <>
          <p>If you started it in a terminal, repeat that command. In a clone of KeyMesh:</p>
          <Command text={'npm run cluster -- --stop\nnpm run cluster'} />
        </>
      )}
      <p>If its machine or its data is gone, add a new node, and then remove this one.</p>
    </Dialog>
  )
}
