import { isIncomplete, type StandbyCursor } from '../../base/protocol/backup/standby.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import { momentAt, timeOfMoment } from '../../base/protocol/history/moment.ts'
import { type Stamp, timeOfStamp } from '../../base/protocol/history/stamp.ts'
import type { At } from '../../client/operations/moments/moment-cursor.ts'
import { BackupReader, InvalidBackup, orDamage, usersOf } from '../backup-files/file-reader.ts'
import type { SourceInfo } from '../moments/cluster.ts'
import { joinSteps, type Step } from '../moments/steps.ts'
import { load } from '../sealed-cluster/align.ts'
import { promote } from '../sealed-cluster/promote.ts'
import { counterAbove, type Standby } from '../sealed-cluster/standby.ts'
import { type ArchiveFile, type CheckedFull, checkFull } from './archive.ts'
import { chainOf, type Listing } from './chain.ts'
import { checkUnambiguous, describeMoment, stampIn, timeIn } from './moments.ts'
import { stepsOf } from './step-blocks.ts'

type OnKeys = (count: number) => void

/** The way to a moment, whose files were all found intact. */
export interface ArchivePlan {
  readonly listing: Listing
  readonly source: SourceInfo
  readonly full: CheckedFull
  /** The last moment of the archive that is not after the wanted one. */
  readonly stamp: Stamp
  /** The number of writes after the full backup. */
  readonly changes: number
  /** Those of the newest file at any moment, so that no removed user returns. */
  readonly users: Uint8Array | undefined
  /** False if the newest file has no intact users. `users` are then those of the moment. */
  readonly hasLatestUsers: boolean
}

/** Rejects with InvalidBackup, or with `compacted` if the archive does not have the moment. */
export async function planRestore(
  listing: Listing,
  at: At | undefined,
  onKeys?: OnKeys
): Promise<ArchivePlan> {
  const wanted = stampIn(listing, at)
  const full = await intactFull(listing, wanted, onKeys)
  let [last, lastWhole]: [ArchiveFile, ArchiveFile] = [full, full]
  let [stamp, changes] = [full.stamp, 0]
  try {
    for await (const file of chainOf(listing, full.stamp, wanted)) {
      if (file.kind === 'gap') throw gapError(listing, file.after, wanted)
      const part = await partOf(file, wanted)
      onKeys?.(part.changes)
      changes += part.changes
      stamp = part.stamp
      last = file
      if (file.stamp <= wanted) lastWhole = file
    }
  } catch (cause) {
    if (!(cause instanceof InvalidBackup)) throw cause
    const advice = `the last moment before it is ${describeMoment(listing, stamp)}`
    throw new InvalidBackup(`${cause.message}; ${advice}`, { cause })
  }
  checkUnambiguous(listing, at, last)
  if (at !== undefined && timeOfStamp(wanted) > timeOfStamp(last.stamp))
    throw endError(listing, last.stamp, wanted)
  const { cluster: id, clockOffsetMs } = listing
  const source = { id, partitions: full.header.settledUpTo.length, clockOffsetMs }
  const latest = await orDamage(usersOf(listing.newest.source))
  if (latest instanceof InvalidBackup) listing.onProblem(latest.message)
  const hasLatestUsers = latest instanceof Uint8Array
  const users = hasLatestUsers ? latest : await usersOf(lastWhole.source)
  return { listing, source, full, stamp, changes, users, hasLatestUsers }
}

/** Takes the standby to the moment, and promotes it. It continues an interrupted restore. */
export async function runRestore(
  plan: ArchivePlan,
  standby: Standby,
  onKeys?: OnKeys
): Promise<void> {
  const { listing, full, stamp } = plan
  if (await passesThrough(plan, standby.cursor)) onKeys?.(full.keys)
  else await loadFull(full, standby, onKeys)
  const reached = standby.cursor.stamp
  async function* steps(): AsyncGenerator<Step> {
    for await (const step of plannedSteps(plan)) {
      if (step.stamp > reached) yield step
      onKeys?.(step.writes.length)
    }
  }
  for await (const step of joinSteps(steps())) await standby.write(step)
  // The source has issued fencing tokens after the moment too.
  await standby.raiseCounters(await counterAbove(standby, listing.newest.header))
  await standby.complete({ stamp, time: timeOfMoment(stamp) + listing.clockOffsetMs, counter: 0 })
  await promote(standby.cluster, { epoch: standby.cursor.epoch })
}

async function loadFull(full: ArchiveFile, standby: Standby, onKeys?: OnKeys): Promise<void> {
  let isCounted = false
  await load(standby, { ...full.header, stamp: full.stamp }, async function* () {
    for await (const batch of (await BackupReader.open(full.source)).records()) {
      yield batch
      if (!isCounted) onKeys?.(batch.length)
    }
    isCounted = true
  })
}

async function* plannedSteps({ listing, full, stamp }: ArchivePlan): AsyncGenerator<Step> {
  // The plan has reported the files that are not on the chain.
  for await (const file of chainOf({ ...listing, onProblem() {} }, full.stamp, stamp)) {
    for await (const step of stepsOf(file)) {
      if (step.stamp > stamp) return
      yield step
    }
  }
}

/** The cursor of `standby follow` may be within a step, whose page changes cannot be repeated. */
async function passesThrough(plan: ArchivePlan, cursor: StandbyCursor): Promise<boolean> {
  const { full } = plan
  if (isIncomplete(cursor) || cursor.stamp < full.stamp || cursor.stamp > plan.stamp) return false
  if (cursor.stamp === full.stamp || cursor.stamp === plan.stamp) return true
  for await (const { stamp } of plannedSteps(plan))
    if (stamp >= cursor.stamp) return stamp === cursor.stamp
  return false
}

/** An older full backup leads to the same moment, through more changes. */
async function intactFull(listing: Listing, wanted: Stamp, onKeys?: OnKeys): Promise<CheckedFull> {
  const { archive, cluster, fulls, onProblem } = listing
  for (const stamp of fulls.filter((one) => one <= wanted).reverse()) {
    const file = await orDamage(
      archive.open('full', stamp, cluster).then((one) => checkFull(one, onKeys))
    )
    if (!(file instanceof InvalidBackup)) return file
    if (stamp === fulls[0]) throw file
    onProblem(`${file.message}; using the full backup before it`)
  }
  const start = describeMoment(listing, fulls[0] as Stamp)
  throw errorOf(
    failure('compacted', `${timeIn(listing, wanted)} is too old; the archive begins at ${start}`)
  )
}

/** A step has the changes of one millisecond, so a cursor within it cannot be reached. */
async function partOf(file: ArchiveFile, wanted: Stamp) {
  let [applied, limit, changes] = [file.after, Math.min(wanted, file.stamp), 0]
  for await (const { stamp, writes, flushes } of stepsOf(file)) {
    if (stamp > wanted) limit = Math.min(limit, momentAt(timeOfStamp(stamp)))
    else {
      applied = stamp
      changes += writes.length + flushes.length
    }
  }
  return { stamp: Math.max(applied, limit), changes }
}

function gapError(listing: Listing, after: Stamp, wanted: Stamp): Error {
  const next = listing.fulls.find((stamp) => stamp > wanted)
  const end = next
    ? `to ${describeMoment(listing, next)}`
    : 'on, and no usable full backup after it'
  const message = `the archive has a gap from ${describeMoment(listing, after)} ${end}`
  return errorOf(failure('compacted', message))
}

function endError(listing: Listing, end: Stamp, wanted: Stamp): Error {
  const message =
    `the archive ends at ${describeMoment(listing, end)}, before ${timeIn(listing, wanted)}: ` +
    'either the cluster was idle since, or its later changes are missing. Without --at, the ' +
    'restore goes up to that end'
  return errorOf(failure('compacted', message))
}
