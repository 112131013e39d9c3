import { isWeight, WEIGHT_TEXT } from '../../base/protocol/cluster/preferences.ts'
import { clusterStatus } from '../../core/placement/status/cluster-status.ts'
import { candidateNodes } from '../../core/state/cluster-map/cluster.ts'
import { InvalidOptions } from '../../node/options.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { applyChange, resolveNodeName } from './change.ts'
import { shortNodeNames } from './status.ts'

export async function weight(invocation: Invocation): Promise<CommandResult> {
  const [name = '', text = ''] = invocation.args
  const value = parseWeight('WEIGHT', text)
  let node = ''
  const { view } = await applyChange(invocation, ({ map }) => {
    node = resolveNodeName(map.nodes, name)
    return { type: 'weight', node, weight: value }
  })
  const status = clusterStatus(view)
  const note =
    candidateNodes(view.map.nodes).length <= view.map.settings.replicas
      ? 'every node holds every partition, so only leaders move'
      : 'spreading replicas over zones and machines comes before weights'
  const json = status.nodes.find(({ id }) => id === node)
  return doneWith(json, `${shortNodeNames(status)(node)} has weight ${value}; ${note}`)
}

/** `source` names the argument for the error message. */
export function parseWeight(source: string, text: string): number {
  if (/^\d+(\.\d+)?$/.test(text) && isWeight(Number(text))) return Number(text)
  throw new InvalidOptions(`${source}: must be ${WEIGHT_TEXT}, not ${JSON.stringify(text)}`)
}
