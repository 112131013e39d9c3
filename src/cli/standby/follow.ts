import { policyOf } from '../../base/protocol/access/policy.ts'
import { dateOfMoment } from '../../base/protocol/dates.ts'
import { shiftFieldExpiries } from '../../interfaces/redis/engine/values/expiry-header.ts'
import { type Cluster, fullMapOf, mapOf } from '../../layers/moments/cluster.ts'
import { follow } from '../../layers/standby/follow.ts'
import type { RejoinHooks } from '../../layers/standby/rejoin.ts'
import { sinkFor } from '../log-sink.ts'
import { printMessage } from '../output.ts'
import { type CommandResult, EXIT, type Invocation } from '../result.ts'
import { isoTime, requireConsent, withBoth } from './clusters.ts'
import { CopierReport } from './report.ts'
import { checkUnsentPath, describeUnsent, saveUnsent, saveUsers, unsentPathOf } from './unsent.ts'
import { describeDifferences, userDifferences } from './unsent-users.ts'

export async function followCommand(invocation: Invocation): Promise<CommandResult> {
  const isJson = invocation.values.get('json') === true
  const print = (text: string, fields: object): void =>
    void sinkFor(1).write(`${isJson ? JSON.stringify(fields) : text}\n`)
  const { onEvent } = new CopierReport(print)
  await withBoth(invocation, async (source, target) => {
    const [theirs, own] = (await Promise.all([source, target].map(fullMapOf))).map(policyOf)
    if (theirs?.isEnabled && !own?.isEnabled)
      printMessage(
        'the source requires tokens, but the standby does not; see "keymesh auth enable"'
      )
    const rejoin = rejoinHooks(invocation, source, target, print)
    await follow(source, target, { shiftFieldExpiries, onEvent, rejoin })
  })
  return {
    json: () => ({ type: 'promoted' }),
    plain: () => 'the standby was promoted',
    exitCode: EXIT.done
  }
}

export function rejoinHooks(
  invocation: Invocation,
  source: Cluster,
  target: Cluster,
  print: (text: string, fields: object) => void
): RejoinHooks {
  let isConfirmed = false
  return {
    async confirm({ stamp }) {
      // An attempt that follows a temporary failure may find the files of the first.
      if (isConfirmed) return
      const time = isoTime(dateOfMoment(mapOf(target), stamp))
      checkUnsentPath(invocation)
      const effect =
        'the source has replaced this cluster. This would seal it, ' +
        `save its changes since ${time} to a file, and overwrite them, its users and its roles`
      await requireConsent(invocation, effect)
      isConfirmed = true
    },
    async saveUnsent({ stamp }) {
      const [own, theirs] = await Promise.all([fullMapOf(target), fullMapOf(source)])
      const path = unsentPathOf(invocation)
      const saved = await saveUnsent(path, target, stamp)
      print(describeUnsent(saved), { type: 'unsent', ...saved })
      const differences = userDifferences(policyOf(own), policyOf(theirs))
      if (differences.length === 0) return
      const file = await saveUsers(path, differences)
      const fields = { type: 'unsent-users', differences: differences.length, file }
      print(`${describeDifferences(differences)}; saved the details to ${file}`, fields)
    }
  }
}
