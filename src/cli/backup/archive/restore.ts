import { parseTypedTime } from '../../../client/keys/typed-time.ts'
import type { At } from '../../../client/operations/moments/moment-cursor.ts'
import { shiftFieldExpiries } from '../../../interfaces/redis/engine/values/expiry-header.ts'
import { Archive } from '../../../layers/archive/archive.ts'
import { listArchive } from '../../../layers/archive/chain.ts'
import { cursorIn, describeMoment, stampIn, timeIn } from '../../../layers/archive/moments.ts'
import { type ArchivePlan, planRestore, runRestore } from '../../../layers/archive/restore.ts'
import { type Cluster, refusal } from '../../../layers/moments/cluster.ts'
import { beginStandby } from '../../../layers/sealed-cluster/begin.ts'
import { promote } from '../../../layers/sealed-cluster/promote.ts'
import { InvalidOptions } from '../../../node/options.ts'
import { incomplete } from '../../incomplete.ts'
import { printMessage } from '../../output.ts'
import { formatCount, withProgress } from '../../progress.ts'
import { type CommandResult, doneWith, type Invocation } from '../../result.ts'
import { kebab } from '../../settings.ts'
import { withTarget } from '../target.ts'
import { planAccess, restoreAccess } from '../users.ts'
import { isUrl, openStore } from './location.ts'
import { ReadCache } from './read-cache.ts'
import { checkTarget, NOT_EMPTY } from './restore-target.ts'

const UNSUPPORTED = [
  ...['prefix', 'toPrefix', 'table', 'folder', 'file', 'to', 'database', 'base64url'],
  ...['deleteOthers', 'splitTransactions', 'dryRun', 'limit']
]
/** A time that is at most this far ahead may be the present by another clock. */
const CLOCK_LEAD_MS_MAX = 60_000
const USERS_REMEDY = 'the cluster has all keys; run it again with --yes --with-users for the users'

/** `keymesh restore ARCHIVE`. All files that it needs are checked before the first write. */
export async function restoreArchive(invocation: Invocation): Promise<CommandResult> {
  const { args, values, connection, signal } = invocation
  const at = readOptions(invocation)
  const store = await openStore(args[0] ?? '', signal)
  await using cache = isUrl(store.location) ? new ReadCache(store) : undefined
  const listing = await listArchive(new Archive(store, cache), printMessage)
  return await withTarget(invocation, async (target) => {
    const earlier = await checkTarget(target, listing.cluster, values)
    const wanted = at ?? (earlier && cursorIn(listing, earlier.stamp))
    let total = 0
    const plan = await withProgress({ label: 'verifying', ...connection }, (progress) =>
      planRestore(listing, wanted, (count) => {
        total += count
        progress.keys = total
      })
    )
    if (values.get('withUsers') === true && plan.users === undefined)
      throw new InvalidOptions(
        `--with-users: ${listing.archive.location} was written without users`
      )
    const saved = { source: listing.cluster, encoded: plan.users, isLatest: plan.hasLatestUsers }
    const access = await planAccess(target, invocation, saved)
    if (earlier === undefined) await restoreKeys(target, plan, total, invocation)
    else if (earlier.stamp === plan.stamp) await promote(target, { epoch: earlier.epoch })
    else {
      const moment = describeMoment(listing, earlier.stamp)
      throw refusal(`${NOT_EMPTY}; they are from ${moment}. To finish that restore, omit --at`)
    }
    await restoreAccess(target, invocation, access).catch((error: unknown) => {
      throw incomplete('restore', error, signal, USERS_REMEDY)
    })
    return resultOf(plan, at, earlier !== undefined, access.hasUsers)
  })
}

async function restoreKeys(
  target: Cluster,
  plan: ArchivePlan,
  total: number,
  { connection, signal }: Invocation
): Promise<void> {
  const standby = await beginStandby(target, plan.source, { shiftFieldExpiries })
  await withProgress({ label: 'restoring', ...connection }, (progress) =>
    runRestore(plan, standby, (count) => {
      progress.keys += count
      progress.fraction = progress.keys / total
    })
  ).catch((error: unknown) => {
    throw incomplete('restore', error, signal, 'run it again with --yes to continue')
  })
}

/** A duration counts back from this machine's clock, because the source may be gone. */
function readOptions({ values }: Invocation): At | undefined {
  const option = UNSUPPORTED.find((name) => values.has(name))
  if (option !== undefined) {
    throw new InvalidOptions(
      `--${kebab(option)} does not apply to an archive, which is restored whole into an empty ` +
        'cluster; "keymesh backup verify" shows the times that it has'
    )
  }
  const text = values.get('at') as string | undefined
  if (text === undefined) return undefined
  const time = parseTypedTime(text)
  const invalid = (problem: string) =>
    new InvalidOptions(`--at: ${JSON.stringify(text)} ${problem}`)
  if (time.type === 'invalid') throw invalid(time.problem)
  if (time.type === 'ago') return new Date(Math.max(0, Date.now() - time.ms))
  if (Number(time.at) > Date.now() + CLOCK_LEAD_MS_MAX) throw invalid('is in the future')
  return time.at
}

function resultOf(
  plan: ArchivePlan,
  at: At | undefined,
  hadKeys: boolean,
  users: boolean
): CommandResult {
  const { listing, stamp } = plan
  const [keys, changes] = hadKeys ? [0, 0] : [plan.full.keys, plan.changes]
  const [time, cursor] = [timeIn(listing, stamp), cursorIn(listing, stamp)]
  const exact = at === undefined || stamp === stampIn(listing, at)
  const work = hadKeys
    ? 'left the keys as they are, and finished the restore'
    : `restored a full backup of ${formatCount(keys, 'key')} and ` +
      formatCount(changes, 'later change')
  const line = `${work}${users ? ', with the users,' : ''} as of ${time}`
  const plain = exact ? line : `${line}, the last moment that the archive has before --at`
  return doneWith({ keys, changes, users, time, cursor, exact }, plain)
}
