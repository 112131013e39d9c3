import process from 'node:process'
import { withoutPeerId } from '../../base/transport/transport.ts'
import type { NodeOptions } from '../../node/options.ts'
import type { RunningNode } from '../../node/start-node.ts'

const SEEDS_SHOWN = 3

/** A node, or a supervisor of several nodes. A supervisor lacks `RunningNode.server`. */
export type StartedNode = Pick<RunningNode, 'urls' | 'p2p' | 'ready' | 'stop'> &
  Partial<RunningNode>

interface ClusterAddresses {
  /** Undefined if the HTTP API is off. */
  readonly http: string | undefined
  readonly redis?: string | undefined
  readonly seeds: readonly string[]
}

/**
 * Returns curl commands and a sample program. The commands contain no quotes or comments, so that
 * they can be pasted into any shell.
 */
export function usageExamples({ http, redis, seeds }: ClusterAddresses): string {
  // The example lists only a few seeds, because a client needs just one reachable seed.
  const literals = seeds.slice(0, SEEDS_SHOWN).map((seed) => `'${hostAndPort(seed)}'`)
  const list = literals.length === 1 ? literals.join() : `[${literals.join(', ')}]`
  const curl =
    http === undefined
      ? ''
      : `
Write, then read:
  curl -X PUT ${http}/v1/kv/greeting -d hello
  curl ${http}/v1/kv/greeting
`
  const redisHint = redis === undefined ? '' : `\nRedis clients connect to ${redis}\n`
  return `${curl}${redisHint}
From a program, such as hello.mjs:
  import { connect } from 'keymesh'
  const kv = await connect({ seeds: ${list} })
  await kv.put('user:1', { name: 'Ada' }); console.log(await kv.get('user:1')); await kv.close()
`
}

export function consoleHint({ urls: { http } }: StartedNode): string {
  // Browsers refuse to open a wildcard address.
  const origin = http?.origin.replace(/\/\/(0\.0\.0\.0|\[::\])/, '//localhost')
  return origin === undefined ? '' : `\nConsole: ${origin}/ui/\n`
}

/** Terminal hint for a new node that was started without `--bootstrap` or `--seed`. */
export function joinHint({ server }: StartedNode, options: NodeOptions): string {
  const isWaiting = options.bootstrap !== undefined || (options.seeds ?? []).length > 0
  if (server === undefined || server.membership.isMember || isWaiting) return ''
  return `
This node belongs to no cluster. Stop it (Ctrl-C), and restart it with one of these:
  keymesh start --bootstrap       forms a new cluster
  keymesh start --seed ADDRESS    joins the cluster of the node at ADDRESS
`
}

/** Terminal hint that follows the `ready:` line. */
export function readyHint({ urls: { http }, p2p }: StartedNode, options: NodeOptions): string {
  const seed = withoutPeerId(p2p)
  if (options.clusterKey === undefined && options.httpToken === undefined) {
    return usageExamples({ http: http?.origin, seeds: [seed] })
  }
  const key = options.clusterKey === undefined ? '' : ' --cluster-key-file FILE'
  return `
Look at the cluster:
  keymesh status --seed ${seed}${key}
`
}

/** Shortens an IPv4 multiaddr to `HOST:PORT`, and leaves other addresses unchanged. */
const hostAndPort = (address: string): string => address.replace(/^\/ip4\/([^/]+)\/tcp\//, '$1:')

export const killCommand = (pid: number): string =>
  process.platform === 'win32' ? `taskkill /F /PID ${pid}` : `kill -9 ${pid}`
