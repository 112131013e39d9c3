import type { Cancel } from '../../base/platform/clock.ts'
import { errorMessage } from '../../base/platform/errors.ts'
import { isSealedEpoch } from '../../base/protocol/backup/seal.ts'
import type { StandbyCursor } from '../../base/protocol/backup/standby.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import { dateOfMoment } from '../../base/protocol/history/dates.ts'
import { type Cluster, closeUpTo, infoOf, mapOf, presentOf, refusal } from '../moments/cluster.ts'
import {
  type ClusterRole,
  highestCounter,
  readRole,
  sealAll,
  sealedEpochOf
} from '../moments/seals.ts'
import { checkPair } from '../sealed-cluster/begin.ts'
import { promote, reopen } from '../sealed-cluster/promote.ts'
import { CursorMoved, newCursor, Standby } from '../sealed-cluster/standby.ts'
import { type FollowEvent, type FollowOptions, follow } from './follow.ts'
import { copyUsers } from './users.ts'

export interface SwitchOptions extends Pick<FollowOptions, 'onEvent' | 'shiftFieldExpiries'> {
  /** Runs after the checks and before any change. Rejects to cancel the switch. */
  readonly confirm?: () => Promise<void>
}

export interface Switched {
  /** For how long this call has stopped the writes, or undefined if it had nothing to do. */
  readonly pausedMs: number | undefined
}

/** Writes stop only once catching up has taken less than this, or after as many rounds. */
const CATCH_UP = { ms: 1_000, rounds: 5 }

/**
 * Makes the standby the writable cluster, and its source a standby of it. Nothing is lost, and the
 * two never accept writes together. It can be repeated; test/model/standby.ts has the rules.
 */
export async function switchRoles(
  source: Cluster,
  target: Cluster,
  options: SwitchOptions = {}
): Promise<Switched> {
  const { clock } = target.context
  const [old, own] = await Promise.all([readRole(source), readRole(target)])
  const phase = old.cursor?.source === mapOf(target).clusterId ? old.cursor.phase : undefined
  if (phase === 'promoting' && old.cursor?.stamp === 0 && own.cursor?.phase === 'following') {
    // The cancellation of an earlier switch was interrupted.
    await promote(source, { epoch: old.cursor.epoch })
    return await switchRoles(source, target, options)
  }
  // A source that is already `following` means swapped addresses rather than a repeated switch.
  if (phase === 'handed-over' && !isSealedEpoch(own.epoch) && own.cursor === undefined)
    return { pausedMs: undefined }
  const { cursor } = own
  if (cursor === undefined) throw refusal('this cluster is not a standby')
  if (phase !== 'handed-over' || cursor.source !== mapOf(source).clusterId)
    checkSwitch(source, target, old, own)
  await options.confirm?.()
  if (phase === undefined) await catchUp(source, target, cursor, options)
  const pausedAt = clock.monotonic()
  if (phase !== 'handed-over') await handOver(source, target, { old, cursor }, options)
  await promote(target, { epoch: cursor.epoch })
  return { pausedMs: Math.round(clock.monotonic() - pausedAt) }
}

function checkSwitch(source: Cluster, target: Cluster, old: ClusterRole, own: ClusterRole): void {
  checkPair(target, infoOf(source), own)
  if (own.cursor?.stamp === 0)
    throw refusal('the first copy is unfinished; wait for "keymesh standby follow"')
  const { cursor } = old
  if (cursor?.phase === 'promoting')
    throw refusal('the source is being promoted; repeat "keymesh standby promote" there')
  if (cursor && (cursor.phase !== 'handing-over' || cursor.source !== mapOf(target).clusterId))
    throw refusal(`the source is itself a standby, of cluster ${cursor.source}`)
}

async function catchUp(
  source: Cluster,
  target: Cluster,
  cursor: StandbyCursor,
  options: SwitchOptions
): Promise<void> {
  const { clock } = target.context
  for (let round = 0; round < CATCH_UP.rounds; round++) {
    const startedAt = clock.monotonic()
    await reachPresent(source, target, { epoch: cursor.epoch, isChecked: round > 0 }, options)
    if (clock.monotonic() - startedAt < CATCH_UP.ms) return
  }
}

/** Fails once the standby has made no progress for the timeout. */
async function reachPresent(
  source: Cluster,
  target: Cluster,
  { epoch, isChecked }: { readonly epoch: number; readonly isChecked: boolean },
  options: SwitchOptions
): Promise<void> {
  const until = { stamp: await presentOf(source), epoch, isChecked }
  const stalled = new AbortController()
  let cause = 'the standby does not catch up'
  const arm = (): Cancel =>
    target.context.timers.after(target.timeoutMs, () =>
      stalled.abort(errorOf(failure('unavailable', cause)))
    )
  let disarm = arm()
  const onEvent = (event: FollowEvent): void => {
    options.onEvent?.(event)
    if (event.type === 'trouble') cause = event.message
    if (event.type === 'trouble' || event.type === 'aligning') return
    disarm()
    disarm = arm()
  }
  const signal = AbortSignal.any([stalled.signal, target.signal ?? []].flat())
  const end = await follow(source, { ...target, signal }, { ...options, onEvent, until }).finally(
    () => disarm()
  )
  if (end === 'promoted') throw new CursorMoved()
  await copyUsers(source, target)
}

/**
 * The source's cursor decides the switch. While it is `handing-over`, a promotion of the source
 * cancels the switch; once it is `handed-over`, the standby may be promoted.
 */
async function handOver(
  source: Cluster,
  target: Cluster,
  { old, cursor }: { readonly old: ClusterRole; readonly cursor: StandbyCursor },
  options: SwitchOptions
): Promise<void> {
  const epoch = sealedEpochOf(old)
  const fresh = { ...newCursor(source, epoch, infoOf(target)), pieces: 0, shiftMs: -cursor.shiftMs }
  // An interrupted switch must still be able to reopen the source.
  const sealed = new Standby({ ...source, signal: undefined }, fresh, old.revision)
  try {
    await sealAll(source, epoch)
    await sealed.update({ phase: 'handing-over' })
    // A repeated switch has not caught up before.
    await reachPresent(source, target, { epoch: cursor.epoch, isChecked: !old.cursor }, options)
    const [stamp, counter] = await Promise.all([presentOf(target), highestCounter(target)])
    await closeUpTo(target, stamp)
    // Otherwise the moment could have writes of the standby's own, which the source would miss.
    const now = await readRole(target)
    if (now.epoch !== cursor.epoch || now.cursor?.phase !== 'following') throw new CursorMoved()
    await sealed.update({
      phase: 'handed-over',
      stamp,
      counter,
      time: dateOfMoment(mapOf(target), stamp)
    })
  } catch (error) {
    throw await cancel(sealed, error)
  }
}

/** Returns the error to report. */
async function cancel(sealed: Standby, cause: unknown): Promise<Error> {
  const isOpen =
    !(cause instanceof CursorMoved) &&
    (await Promise.allSettled([reopen(sealed)]))[0].status === 'fulfilled'
  const state = isOpen
    ? 'the switch is cancelled, and the source accepts writes again'
    : 'the source may still be sealed: repeat the switch, or check that the standby is not ' +
      'promoted and run "keymesh standby promote" on the source'
  return errorOf(failure('unavailable', `${state}. The cause: ${errorMessage(cause)}`), {
    cause
  })
}
