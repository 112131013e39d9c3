import { hasUsers } from '../../layers/backup-files/create.ts'
import { BackupReader, InvalidBackup } from '../../layers/backup-files/file-reader.ts'
import { type BackupFile, InputFiles, requireComplete } from '../data-files/input-files.ts'
import { printFailure } from '../output.ts'
import { type Progress, withProgress } from '../progress.ts'
import { type CommandResult, doneWith, EXIT, type StreamedResult } from '../result.ts'
import type { SettingValues } from '../settings.ts'
import { namesArchive } from './archive/location.ts'
import { verifyLocation } from './archive/verify.ts'
import { type FileReport, reportJson, reportLine } from './report.ts'

/** `keymesh backup verify FILE...`: checks the files and the backups that they build on. */
export async function verify(
  values: SettingValues,
  paths: readonly string[]
): Promise<CommandResult | StreamedResult> {
  const isJson = values.get('json') === true
  await using inputs = new InputFiles()
  try {
    if (namesArchive(paths)) return await verifyLocation(paths[0] ?? '', isJson)
    const given = await inputs.openAll(paths)
    const chains = await inputs.chainsOf(given)
    const files = [...new Set([...chains.flatMap((chain) => chain.files), ...given])]
    const display = { label: 'verifying', isQuiet: isJson }
    const reports = await withProgress(display, (progress) => readAll(files, progress))
    for (const chain of chains) requireComplete(chain)
    const plain = reports.map((report) => `ok ${reportLine(report)}`).join('\n')
    return doneWith({ ok: true, files: reports.map(reportJson) }, plain)
  } catch (error) {
    if (!(error instanceof InvalidBackup)) throw error
    await printFailure(error, isJson)
    return { type: 'streamed', exitCode: EXIT.no }
  }
}

async function readAll(files: readonly BackupFile[], progress: Progress): Promise<FileReport[]> {
  const total = files.reduce((sum, { size }) => sum + size, 0)
  const reports: FileReport[] = []
  for (const file of files) {
    const reader = await BackupReader.open(file)
    const { keys, bytes } = progress
    for await (const _ of reader.records()) {
      progress.keys = keys + reader.counts.put
      progress.bytes = bytes + reader.bytesRead
      progress.fraction = progress.bytes / total
    }
    reports.push({ ...file, counts: reader.counts, hasUsers: hasUsers(reader.users) })
  }
  return reports
}
