import { readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { equalBytes } from '../../base/protocol/bytes.ts'
import type { BackupHeader } from '../../layers/backup-files/file-format.ts'
import { InvalidBackup, orDamage, readChain } from '../../layers/backup-files/file-reader.ts'
import { isSameScope } from '../../layers/backup-files/scope.ts'
import { InputFiles, peekHeader, readersOf, requireComplete } from '../data-files/input-files.ts'
import { ABANDONED_MS, removePartials, STALLED_MS } from '../data-files/output-file.ts'
import { printMessage } from '../output.ts'

export interface Retention {
  readonly directory: string
  readonly keep: number
}

/** Only backups of one series replace each other, so those of a lost cluster stay. */
type Series = Pick<BackupHeader, 'cluster' | 'prefix' | 'scope'>

interface Saved {
  readonly path: string
  readonly header: BackupHeader
}

const COMPLETE = /^keymesh-\d{8}T\d{6}\.\d{3}Z\.backup$/
const PARTIAL = /^keymesh-\d{8}T\d{6}\.\d{3}Z\.backup\.[0-9a-f]{8}\.partial$/

/** Deletes the backups of a schedule that the new one at `path` replaces. */
export async function prune(retention: Retention, path: string): Promise<void> {
  await removePartials(retention.directory, PARTIAL, ABANDONED_MS)
  const header = await peekHeader(path)
  if (header === undefined) return
  const all = await listSeries(retention, header)
  for (const old of replacedBy({ path, header }, all, retention)) await rm(old, { force: true })
}

/** Like `prune`, for a full disk. The newest intact backup takes the place of a new one. */
export async function freeSpace(retention: Retention, series: Series, signal: AbortSignal) {
  await removePartials(retention.directory, PARTIAL, STALLED_MS)
  const all = await listSeries(retention, series)
  for (const latest of all) {
    const replaced = [...replacedBy(latest, all, retention)]
    if (replaced.length === 0) return
    const damage = await orDamage(checkChain(latest.path, signal))
    if (damage instanceof InvalidBackup) {
      printMessage(damage.message)
      continue
    }
    for (const old of replaced) await rm(old, { force: true })
    return
  }
}

/** Newest first, by revision counter, because a file name may come from a wrong clock. */
async function listSeries({ directory, keep }: Retention, series: Series): Promise<Saved[]> {
  if (keep === Number.POSITIVE_INFINITY) return []
  const all: Saved[] = []
  for (const name of await readdir(directory)) {
    const path = join(directory, name)
    const header = COMPLETE.test(name) ? await peekHeader(path) : undefined
    if (header?.cluster !== series.cluster) continue
    if (equalBytes(header.prefix, series.prefix) && isSameScope(header.scope, series.scope))
      all.push({ path, header })
  }
  return all.sort((a, b) => b.header.counter - a.header.counter)
}

/** A backup stays as long as a kept one builds on it. */
function* replacedBy(latest: Saved, all: readonly Saved[], { keep }: Retention): Generator<string> {
  const needed = new Set([latest.header.base?.id])
  for (const [i, { path, header }] of all.filter((one) => one.path !== latest.path).entries()) {
    if (i < keep - 1 || needed.has(header.id)) needed.add(header.base?.id)
    else yield path
  }
}

async function checkChain(path: string, signal: AbortSignal): Promise<void> {
  await using inputs = new InputFiles(signal)
  for (const chain of await inputs.chainsOf(await inputs.openAll([path]))) {
    requireComplete(chain)
    for await (const _ of readChain(await readersOf(chain)));
  }
}
