import { hasCode } from '../../client/calls/promises.ts'
import { call } from '../moments/cluster.ts'
import type { Seen } from './cursor.ts'
import type { Endpoint } from './endpoint.ts'
import { type Step, stepsOf } from './steps.ts'

// Unlike the checks of an archive, these need no permission but to read the prefix.

/** The result falls only if the source loses writes. */
export async function revisionsOf(source: Endpoint): Promise<number> {
  const { groups, rethrow } = source
  const reads = groups.map((group) => call<'position'>(source, { kind: 'position', group }))
  return (await Promise.all(reads).catch(rethrow)).reduce((sum, { position }) => sum + position, 0)
}

/** Whether the history has the time of the change, but not the change. Stamps never repeat. */
export async function lacksChange(
  source: Endpoint,
  { change }: Seen,
  onStall: (step: Step) => void
): Promise<boolean> {
  if (change === undefined) return false
  const { stamp, group } = change
  try {
    for await (const step of stepsOf(source, { since: stamp - 1, upTo: stamp, groups: [group] })) {
      if (step.updates.length > 0) return false
      if (step.waitingFor.length > 0) onStall(step)
    }
    return true
  } catch (error) {
    if (hasCode(error, 'compacted')) return false
    throw error
  }
}
