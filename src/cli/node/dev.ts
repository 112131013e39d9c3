import type { LogLevel } from '../../platform/logger.ts'
import { NODE_DEFAULTS } from '../../server/limits.ts'
import type { Given } from '../settings.ts'
import { planDev } from './dev-plan.ts'
import { DevProcess } from './dev-process.ts'

/**
 * `keymesh dev`: a cluster on this machine, until a signal ends it. Its first node runs in this
 * process, the others in processes of their own, which end with this one. Throws InvalidOptions.
 */
export async function dev(given: Given): Promise<void> {
  const nodes = await planDev({
    data: (given.get('data') as string | undefined) ?? NODE_DEFAULTS.data,
    nodes: given.get('nodes') as number | undefined,
    http: given.get('http') as string | undefined,
    listen: given.get('listen') as string | undefined
  })
  // They load while this process does: most of a start is that.
  const others = nodes.slice(1).map((node) => new DevProcess(node, nodes))
  const { runDev } = await import('./dev-cluster.ts')
  await runDev({
    nodes,
    others,
    logLevel: (given.get('logLevel') as LogLevel | undefined) ?? 'warn',
    json: given.get('json') === true
  })
}
