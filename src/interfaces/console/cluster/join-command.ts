import type { NodeStatus } from '../../../base/protocol/inspection/api.ts'
import { isLoopback } from '../connection/connection.ts'
import { quoteArgument } from '../text/format.ts'
import { seedOf } from './nodes.ts'

interface NewNode {
  readonly zone: string
  readonly hasClusterKey: boolean
  readonly hasHttpToken: boolean
}

export const isLocal = (node: NodeStatus): boolean => isLoopback(seedOf(node).split('/')[2] ?? '')

const portOf = (address: string): number => Number(/[:/](\d+)$/.exec(address)?.[1] ?? 0)

/**
 * Builds the command that starts a new node. If the cluster listens on loopback, the new node
 * shares the machine, so it gets ports above those of the other nodes.
 */
export function joinCommand(
  seed: NodeStatus,
  nodes: readonly NodeStatus[],
  added: NewNode
): string {
  const address = (of: (node: NodeStatus) => string, standardPort: number): string =>
    isLocal(seed)
      ? `127.0.0.1:${Math.max(...nodes.map(of).map(portOf)) + 1}`
      : `0.0.0.0:${portOf(of(seed)) || standardPort}`
  const data = isLocal(seed) ? `keymesh-node-${nodes.length + 1}` : '/var/lib/keymesh'
  const lines = [
    `npx keymesh start --data ${data}`,
    `--listen ${address(seedOf, 7101)} --http ${address(({ http }) => http, 8101)}`,
    `--seed ${quoteArgument(seedOf(seed))}`,
    added.zone !== '' && `--zone ${quoteArgument(added.zone)}`,
    added.hasClusterKey && '--cluster-key-file key',
    added.hasHttpToken && '--http-token-file token',
    seed.http.startsWith('https:') && '--tls-cert cert.pem --tls-key key.pem',
    !isLocal(seed) && !added.hasClusterKey && '--insecure'
  ]
  return lines.filter(Boolean).join(' \\\n  ')
}
