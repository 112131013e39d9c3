import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { InvalidBackup, orDamage } from '../backup-files/file-reader.ts'
import { chainOf, checkFile, type Listing } from './chain.ts'

/** Every moment from `from` to `to` can be restored. */
export interface Period {
  readonly from: Stamp
  to: Stamp
}

/** Reports damaged, missing and foreign files. After one, it continues at the next full backup. */
export async function verifyArchive(
  listing: Listing,
  onKeys?: (count: number) => void
): Promise<readonly Period[]> {
  const { archive, cluster, fulls, onProblem } = listing
  for await (const name of archive.otherFiles()) onProblem(`${name} is not a file of the archive`)
  const periods: Period[] = []
  for (const [i, stamp] of fulls.entries()) {
    const full = await orDamage(
      archive.open('full', stamp, cluster).then((one) => checkFile(one, onKeys))
    )
    if (full instanceof InvalidBackup) onProblem(full.message)
    else if ((periods.at(-1)?.to ?? 0) < stamp) periods.push({ from: stamp, to: stamp })
    const period = periods.at(-1)
    const extend = async (): Promise<void> => {
      for await (const file of chainOf(listing, stamp, fulls[i + 1] ?? Infinity)) {
        await checkFile(file, onKeys)
        if (file.kind === 'changes' && period?.to === file.after) period.to = file.stamp
      }
    }
    const damage = await orDamage(extend())
    if (damage instanceof InvalidBackup) onProblem(damage.message)
  }
  return periods
}
