import { momentAt } from '../../../base/protocol/history/moment.ts'
import { timeOfStamp } from '../../../base/protocol/history/stamp.ts'
import { Archive } from '../../../layers/archive/archive.ts'
import { listArchive } from '../../../layers/archive/chain.ts'
import { timeIn } from '../../../layers/archive/moments.ts'
import { verifyArchive } from '../../../layers/archive/verify.ts'
import { formatCount, withProgress } from '../../progress.ts'
import { type CommandResult, doneWith } from '../../result.ts'
import { escapeControls } from '../../table.ts'
import { openStore } from './location.ts'

/** `keymesh backup verify ARCHIVE`. Rejects with InvalidBackup if there is nothing to check. */
export async function verifyLocation(location: string, isQuiet: boolean): Promise<CommandResult> {
  const archive = new Archive(await openStore(location))
  const problems: string[] = []
  const listing = await listArchive(archive, (message) => problems.push(message))
  const found = await withProgress({ label: 'verifying', isQuiet }, (progress) =>
    verifyArchive(listing, (count) => {
      progress.keys += count
    })
  )
  const periods = found.map(({ from, to }) => {
    // Rounds up, so that `--at` accepts the time.
    const first = momentAt(timeOfStamp(from) + 1)
    return { from: timeIn(listing, first), to: timeIn(listing, Math.max(first, to)) }
  })
  const { cluster, fulls, changes } = listing
  const ok = problems.length === 0
  const lines = [
    ...problems,
    `${ok ? 'ok' : 'damaged'} ${archive.location}: ${formatCount(fulls.length, 'full backup')} ` +
      `and ${formatCount(changes.length, 'file')} of changes`,
    ...periods.map(({ from, to }) => `restorable from ${from} to ${to}`)
  ]
  const json = { ok, cluster, fullBackups: fulls.length, periods, problems }
  return doneWith(json, lines.map(escapeControls).join('\n'), ok)
}
