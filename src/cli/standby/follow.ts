import process from 'node:process'
import { policyOf } from '../../base/protocol/access/policy.ts'
import { dateOfMoment } from '../../base/protocol/history/dates.ts'
import { hasCode } from '../../client/calls/promises.ts'
import { shiftFieldExpiries } from '../../interfaces/redis/engine/values/expiry-header.ts'
import { type Cluster, fullMapOf, mapOf, refusal } from '../../layers/moments/cluster.ts'
import { follow } from '../../layers/standby/follow.ts'
import type { RejoinHooks } from '../../layers/standby/rejoin.ts'
import { changedUsers } from '../../layers/standby/users.ts'
import { hostAndPort } from '../access/changes.ts'
import { sinkFor } from '../log-sink.ts'
import { printMessage } from '../output.ts'
import { isoTime } from '../progress.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { quoteWord } from '../shell-words.ts'
import { nameOf, requireConsent, sourceOf, withBoth } from './clusters.ts'
import { CopierReport } from './report.ts'
import { checkUnsentPath, describeUnsent, saveUnsent, saveUsers, unsentPathOf } from './unsent.ts'
import { describeDifferences, userDifferences } from './unsent-users.ts'

const IF_REHEARSED =
  'If the promotion was only a rehearsal, swap the addresses and add --after-rehearsal'

export async function followCommand(invocation: Invocation): Promise<CommandResult> {
  const isJson = invocation.values.get('json') === true
  const print = (text: string, fields: object): void =>
    void sinkFor(1).write(`${isJson ? JSON.stringify(fields) : text}\n`)
  const { onEvent } = new CopierReport(print)
  let tokenPorts: readonly string[] = []
  const onTokenPorts = (addresses: readonly string[]): void => {
    tokenPorts = addresses
  }
  const run = (own: Invocation): Promise<unknown> =>
    withBoth(own, (source, target) => {
      const rejoin = rejoinHooks(own, source, target, print)
      return follow(source, target, { shiftFieldExpiries, onEvent, onTokenPorts, rejoin })
    })
  try {
    await run(invocation)
  } catch (error) {
    const { connection } = invocation
    const isLockedOut = tokenPorts.length > 0 && connection.token === undefined
    if (!isLockedOut || !hasCode(error, 'unauthenticated')) throw error
    printMessage(
      'the standby now requires tokens, as its source does. At its next start, the copier needs ' +
        `--token-file and --seed ${tokenPorts.map(hostAndPort).join(',')}`
    )
    // The standby has the source's users by now.
    const { token } = sourceOf(invocation)
    await run({ ...invocation, connection: { ...connection, token, seeds: tokenPorts } })
  }
  return doneWith({ type: 'promoted' }, 'the standby was promoted')
}

export function rejoinHooks(
  invocation: Invocation,
  source: Cluster,
  target: Cluster,
  print: (text: string, fields: object) => void
): RejoinHooks {
  let isConfirmed = false
  const isAfterRehearsal = invocation.values.get('afterRehearsal') === true
  const isUnasked = invocation.values.get('yes') === true
  return {
    isAfterRehearsal,
    revertsPromotions: (isUnasked && isAfterRehearsal) || undefined,
    async confirm({ since, ownUsers }, guarded) {
      // An attempt that follows a temporary failure may find the files of the first.
      if (isConfirmed) return
      checkUnsentPath(invocation)
      if (isUnasked && guarded && invocation.values.get('promotion') !== guarded)
        throw refuseRestart(guarded)
      const overwritten = nameOf(invocation, 'seed', target)
      const names = `${overwritten} with ${nameOf(invocation, 'from', source)}`
      const time =
        since === undefined ? 'its promotion' : isoTime(dateOfMoment(mapOf(target), since))
      const effect =
        `this would overwrite ${names}. The first would become read-only, and lose its changes ` +
        `of keys, users and roles since ${time}, which are saved to a file`
      await requireConsent(invocation, isAfterRehearsal ? effect : `${effect}. ${IF_REHEARSED}`)
      isConfirmed = true
      const kept = ownUsers.length === 0 ? '' : `, except for its users ${ownUsers.join(', ')}`
      const cluster = mapOf(target).clusterId
      print(`overwriting ${names}${kept}`, { type: 'overwriting', cluster, ownUsers })
    },
    async saveUnsent({ since, ownUsers }) {
      const [own, theirs] = await Promise.all([fullMapOf(target), fullMapOf(source)])
      const path = unsentPathOf(invocation)
      const saved = await saveUnsent(path, target, since)
      print(describeUnsent(saved), { type: 'unsent', ...saved })
      const { policy = policyOf(own) } = changedUsers(theirs, own, { ownUsers })
      const differences = userDifferences(policyOf(own), policy)
      if (differences.length === 0) return
      const file = await saveUsers(path, differences)
      const fields = { type: 'unsent-users', differences: differences.length, file }
      print(`${describeDifferences(differences)}; saved the details to ${file}`, fields)
    }
  }
}

/** The number holds for one promotion, so a supervisor cannot repeat it after the next. */
function refuseRestart(promotion: number): Error {
  const line = process.argv
    .slice(2)
    .map(quoteWord)
    .join(' ')
    .replace(/ '?--promotion[ =]\S+/g, '')
  return refusal(
    'the promotion of the target ended a command like this one, so a supervisor may have ' +
      `restarted it. To overwrite the target, run "keymesh ${line} --promotion ${promotion}"`
  )
}
