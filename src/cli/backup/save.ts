import { existsSync, realpathSync } from 'node:fs'
import { dirname, relative } from 'node:path'
import { exportUsers } from '../../auth/administration.ts'
import { type BackupOptions, createBackup } from '../../backup/create.ts'
import { quoteKey } from '../../backup/selection.ts'
import { equalBytes } from '../../protocol/bytes.ts'
import type { ClusterId } from '../../protocol/ids.ts'
import { InvalidOptions } from '../../server/options.ts'
import { withRouter } from '../connection.ts'
import { NO_PREFIX } from '../input.ts'
import { sinkFor } from '../log-sink.ts'
import { printMessage } from '../output.ts'
import { withProgress } from '../progress.ts'
import { type CommandResult, EXIT, type Invocation, type StreamedResult } from '../result.ts'
import { type Chain, InputFiles, readersOf } from './input-files.ts'
import { isStandardOutput, type Write, withOutput } from './output-file.ts'
import { type FileReport, reportJson, reportLine } from './report.ts'
import { readPrefix, targetOf } from './target.ts'

interface Job {
  readonly path: string
  readonly prefix: Uint8Array
  readonly chain: Chain | undefined
}

/** `keymesh backup FILE`. */
export async function backup(invocation: Invocation): Promise<CommandResult | StreamedResult> {
  const { args, values } = invocation
  const [path = ''] = args
  if (path === '')
    throw new InvalidOptions('the file name is empty; give a path, or - for standard output')
  if (values.has('keep')) throw new InvalidOptions('--keep needs --every')
  const result = await saveTo(path, invocation)
  if (!isStandardOutput(path)) return result
  // Standard output carries the backup, so the report goes to standard error.
  sinkFor(2).write(`${values.get('json') ? JSON.stringify(result.json()) : result.plain()}\n`)
  return { type: 'streamed', exitCode: EXIT.done }
}

export async function saveTo(path: string, invocation: Invocation): Promise<CommandResult> {
  const { values, signal } = invocation
  const since = values.get('since') as string | undefined
  await using inputs = new InputFiles(signal)
  const [chain] = await inputs.chainsOf(await inputs.openAll(since === undefined ? [] : [since]))
  const prefix = readPrefix(values, 'prefix') ?? chain?.newest.header.prefix ?? NO_PREFIX
  if (chain !== undefined) checkBase(chain, path, prefix)
  const report = await withOutput(path, (write) => run({ path, prefix, chain }, invocation, write))
  return { json: () => reportJson(report), plain: () => reportLine(report), exitCode: EXIT.done }
}

function run(job: Job, invocation: Invocation, write: Write): Promise<FileReport> {
  const { values, connection, signal } = invocation
  return withRouter(connection, signal, async (router) => {
    const target = targetOf(router, invocation)
    const base = await baseOf(job, target.cluster)
    const hasUsers = values.get('withUsers') === true
    const users = hasUsers ? await exportUsers(router, target.timeoutMs) : undefined
    return await withProgress({ label: 'saving', ...connection }, async (progress) => {
      const onProgress = (keys: number, total: number): void => {
        progress.keys = keys
        progress.fraction = total > 0 ? keys / total : undefined
      }
      const options = { ...target, prefix: job.prefix, base, users, onProgress }
      const summary = await createBackup(router, options, (bytes) => {
        progress.bytes += bytes.length
        return write(bytes)
      })
      const name = isStandardOutput(job.path) ? 'standard output' : job.path
      return { ...summary, name, size: progress.bytes, hasUsers }
    })
  })
}

function checkBase({ files, newest }: Chain, path: string, prefix: Uint8Array): void {
  const saved = newest.header.prefix
  if (!equalBytes(saved, prefix)) {
    throw new InvalidOptions(
      `--prefix is ${quoteKey(prefix)}, but ${newest.name} has the prefix ${quoteKey(saved)}`
    )
  }
  if (!existsSync(path)) return
  const target = realpathSync(path)
  if (files.some((file) => existsSync(file.path) && realpathSync(file.path) === target)) {
    throw new InvalidOptions(`${path} cannot be overwritten, because the new backup builds on it`)
  }
}

/**
 * Returns the base of an incremental backup, or undefined for a full backup. If the earlier backups
 * cannot be used, prints the reason.
 */
async function baseOf({ chain, path }: Job, cluster: ClusterId): Promise<BackupOptions['base']> {
  if (chain === undefined) return undefined
  const { newest } = chain
  const problem =
    newest.header.cluster === cluster ? chain.problem : `${newest.name} is from another cluster`
  if (problem === undefined) {
    return { chain: await readersOf(chain), path: relative(dirname(path), newest.path) }
  }
  printMessage(`writing a full backup instead of an incremental one: ${problem}`)
  return undefined
}
