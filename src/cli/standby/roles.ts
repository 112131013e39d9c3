import { errorMessage } from '../../base/platform/errors.ts'
import { isSealedEpoch } from '../../base/protocol/backup/seal.ts'
import type { StandbyCursor } from '../../base/protocol/backup/standby.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import { isTemporary } from '../../client/calls/promises.ts'
import { shiftFieldExpiries } from '../../interfaces/redis/engine/values/expiry-header.ts'
import { partitionsOf } from '../../layers/moments/cluster.ts'
import { readRole } from '../../layers/moments/seals.ts'
import { type Promoted, promote } from '../../layers/sealed-cluster/promote.ts'
import { switchRoles } from '../../layers/standby/switch-roles.ts'
import { isoTime } from '../progress.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { nameOf, requireConsent, withBoth, withCluster } from './clusters.ts'
import { noticesOf } from './report.ts'

export async function promoteCommand(invocation: Invocation): Promise<CommandResult> {
  const promoted = await withCluster(invocation, async (target) => {
    const { epoch, cursor } = await readRole(target)
    if (isSealedEpoch(epoch)) await requireConsent(invocation, effectOfPromotion(cursor))
    const force = invocation.values.get('force') === true
    return await promote(target, {
      epoch,
      force,
      isRehearsal: invocation.values.get('rehearsal') === true,
      onProgress: noticesOf(invocation).onProgress
    }).catch((error: unknown) => {
      throw isTemporary(error) || invocation.signal.aborted ? unfinished('promotion', error) : error
    })
  })
  const { promotion, time, isPartial: partial, wasStandby } = promoted
  const json = { promoted: wasStandby, source: promotion?.source, time: promotion && time, partial }
  if (!wasStandby) return doneWith(json, 'the cluster already accepts writes')
  return doneWith(json, `promoted: the cluster accepts writes, and has ${describeData(promoted)}`)
}

export function switchCommand(invocation: Invocation): Promise<CommandResult> {
  return withBoth(invocation, async (source, target) => {
    const canFollow = partitionsOf(source) >= partitionsOf(target)
    const effect = `this would make ${nameOf(invocation, 'from', source)} read-only`
    let hasBegun = false
    const { pausedMs } = await switchRoles(source, target, {
      shiftFieldExpiries,
      onEvent: noticesOf(invocation).onEvent,
      async confirm() {
        await requireConsent(invocation, effect)
        hasBegun = true
      }
    }).catch((error: unknown) => {
      // Both clusters may be sealed now.
      throw hasBegun && error === invocation.signal.reason ? unfinished('switch', error) : error
    })
    const lines = [
      pausedMs === undefined
        ? 'nothing to switch: the cluster of --seed already accepts writes'
        : `switched: this cluster accepts writes, after a pause of ${pausedMs} ms`,
      canFollow
        ? 'to keep the old source current, run "keymesh standby follow" the other way round'
        : 'the old source stays read-only; it has fewer partitions, and cannot follow'
    ]
    return doneWith({ switched: pausedMs !== undefined, pausedMs, canFollow }, lines.join('\n'))
  })
}

function describeData({ promotion, time, isPartial }: Promoted): string {
  if (!isPartial)
    return promotion && time ? `the source's data of ${isoTime(time)}` : 'its own data'
  const age = time ? ` from ${isoTime(time)} and later` : ''
  return (
    `only a part of the source's data${age}. Keys may be missing or outdated, and transactions ` +
    'and Redis values may be incomplete'
  )
}

function effectOfPromotion(cursor: StandbyCursor | undefined): string {
  const warning = 'Nothing stops the other cluster from accepting writes too'
  if (!cursor?.stamp) return `this would open the cluster for writes. ${warning}`
  return `this would give up the source's changes after ${isoTime(cursor.time)}. ${warning}`
}

const unfinished = (work: string, cause: unknown): Error =>
  errorOf(
    failure('unavailable', `the ${work} is unfinished, so repeat it: ${errorMessage(cause)}`),
    { cause }
  )
