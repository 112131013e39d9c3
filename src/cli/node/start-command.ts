import { WORKER_VARIABLE } from '../../base/platform/memory-limit.ts'
import { NODE_DEFAULTS } from '../../core/runtime/limits.ts'
import { checkOptions, isMissingFile, type NodeOptions } from '../../node/options.ts'
import type { SettingValues, Sources } from '../settings.ts'
import type { StartedNode } from './next-steps.ts'
import { parseProcessCount, processNumbers } from './processes/layout.ts'
import { processSettings, startSettings } from './start-settings.ts'

/**
 * `keymesh start`: runs a node, or supervises one node per process. The server is imported only
 * after the settings are checked, so that a mistake is reported quickly.
 */
export async function startCommand(values: SettingValues, sources: Sources): Promise<void> {
  if (Number(sources.environment[WORKER_VARIABLE]) > 0) {
    return (await import('./processes/worker.ts')).runWorker()
  }
  const readNode = (): NodeOptions => {
    const { node } = startSettings(values, sources)
    checkOptions(node)
    return node
  }
  const node = unlessMissing(readNode)
  const count = parseProcessCount(values.get('processes') as number | 'auto' | undefined)
  const data = (values.get('data') as string | undefined) ?? NODE_DEFAULTS.data
  const settings = processSettings(values)
  const common = { ...settings, readNode: () => node ?? readNode() }
  const { start } = await import('./start.ts')
  if (processNumbers(data, count).length === 1) {
    const { startNode } = await import('../../node/start-node.ts')
    const { startReopening } = await import('../../node/reopening.ts')
    return start<StartedNode>({
      ...common,
      open: (options, _, onReopened) => startReopening(options, startNode, onReopened)
    })
  }
  const { Supervisor } = await import('./processes/supervisor.ts')
  await start({
    ...common,
    open: (options, stopping) => new Supervisor(options, { ...settings, count }).open(stopping)
  })
}

function unlessMissing<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch (error) {
    if (isMissingFile(error)) return undefined
    throw error
  }
}
