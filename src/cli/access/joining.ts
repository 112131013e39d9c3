import { InvalidOptions } from '../../node/options.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { applyChange } from './changes.ts'

/** The peer id of an Ed25519 key, in base58. */
const NODE_ID = /^12D3KooW[1-9A-HJ-NP-Za-km-z]{44}$/

export const JOINING = {
  open: 'any node with the cluster key may join',
  approved: 'a node may join only after "keymesh cluster admit"'
} as const

export async function setJoining(
  joining: keyof typeof JOINING,
  invocation: Invocation
): Promise<CommandResult> {
  await applyChange(invocation, () => ({
    type: 'cluster joining',
    needsApproval: joining === 'approved'
  }))
  return doneWith({ joining }, JOINING[joining])
}

export async function admit(invocation: Invocation): Promise<CommandResult> {
  const [node = ''] = invocation.args
  if (!NODE_ID.test(node))
    throw new InvalidOptions('ID: must be the whole id of a node, as its log shows it')
  const isAdmitted = invocation.values.get('revoke') !== true
  await applyChange(invocation, () => ({ type: 'cluster admit', node, isAdmitted }))
  return doneWith(
    { node, admitted: isAdmitted },
    `node ${node} may ${isAdmitted ? 'join' : 'no longer join'}`
  )
}
