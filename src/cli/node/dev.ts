import type { LogLevel } from '../../base/platform/logger.ts'
import { NODE_DEFAULTS } from '../../core/runtime/limits.ts'
import { checkOptions } from '../../node/options.ts'
import type { SettingValues } from '../settings.ts'
import { planDev } from './dev-plan.ts'
import { DevProcess } from './dev-process.ts'
import { s3Settings } from './start-settings.ts'

/**
 * `keymesh dev`. The first node runs in this process, and the others in child processes that exit
 * with it. Throws InvalidOptions.
 */
export async function dev(values: SettingValues): Promise<void> {
  const s3 = s3Settings(values)
  const allowOrigins = values.get('allowOrigin') as readonly string[] | undefined
  checkOptions({ data: NODE_DEFAULTS.data, ...s3, allowOrigins: allowOrigins ?? [] })
  const nodes = await planDev({
    data: (values.get('data') as string | undefined) ?? NODE_DEFAULTS.data,
    nodes: values.get('nodes') as number | undefined,
    http: values.get('http') as string | undefined,
    redis: values.get('redis') as string | undefined,
    listen: values.get('listen') as string | undefined,
    allowOrigins
  })
  const warmsUp = values.get('warmUp') !== 'off'
  // Spawn the other nodes before this slow import, so that all processes start in parallel.
  const others = nodes.slice(1).map((node) => new DevProcess(node, nodes, warmsUp))
  const { runDev } = await import('./dev-cluster.ts')
  await runDev({
    nodes,
    others,
    s3,
    warmsUp,
    logLevel: (values.get('logLevel') as LogLevel | undefined) ?? 'warn',
    json: values.get('json') === true
  })
}
