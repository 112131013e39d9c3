import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import { type LinkSpeed, openProxy } from '../links/proxy.ts'

/** A slow way into a cluster. Its nodes and other clients keep their direct connections. */
export interface Link {
  /** The options of Node.js with which a process uses it. */
  readonly execArgv: readonly string[]
  /** Whether it has carried anything. */
  isUsed(): boolean
}

export async function openLink({ seeds }: ProcessCluster, speed: LinkSpeed): Promise<Link> {
  let isUsed = false
  const proxies: Record<number, number> = {}
  for (const seed of seeds) {
    const port = Number(/\/tcp\/(\d+)/.exec(seed)?.[1])
    proxies[port] = await openProxy(port, () => {
      isUsed = true
      return speed
    })
  }
  // A client dials the addresses in the cluster map, so a proxy as its seed is not enough. A
  // preload in TypeScript would add a compiler to the measured memory.
  const preload = `import net from 'node:net'
    const [proxies, connect] = [${JSON.stringify(proxies)}, net.connect]
    net.connect = (to, ...rest) => connect({ ...to, port: proxies[to.port] ?? to.port }, ...rest)`
  return {
    execArgv: ['--import', `data:text/javascript,${encodeURIComponent(preload)}`],
    isUsed: () => isUsed
  }
}
