import type { FolderEntry } from '../../files/api.ts'
import { utf8 } from '../../protocol/bytes.ts'
import { doneWith } from '../access/changes.ts'
import { writeStdout } from '../output.ts'
import { formatCount, withProgress } from '../progress.ts'
import { type CommandResult, EXIT, type Invocation, type StreamedResult } from '../result.ts'
import { escapeControls, formatBytes } from '../table.ts'
import { noSuchFile, textOption, withFiles } from './open.ts'

const TIME_COLUMNS = 20
const SIZE_COLUMNS = 13

export function list(invocation: Invocation): Promise<StreamedResult> {
  const { args, values, signal } = invocation
  const format = values.get('json') === true ? JSON.stringify : formatEntry
  const recursive = values.get('recursive') === true
  return withFiles(invocation, async (files) => {
    for await (const entry of files.list(args[0], { recursive, signal })) {
      if (!(await writeStdout(`${format(entry)}\n`))) break
    }
    return { type: 'streamed', exitCode: EXIT.done }
  })
}

function formatEntry(entry: FolderEntry): string {
  const [time, size] =
    entry.kind === 'file'
      ? [new Date(entry.modified).toISOString().replace(/\.\d+/, ''), String(entry.size)]
      : ['-', '-']
  const path = formatBytes(utf8(entry.path))
  return `${time.padEnd(TIME_COLUMNS)} ${size.padStart(SIZE_COLUMNS)}  ${path}`
}

export async function remove(invocation: Invocation): Promise<CommandResult> {
  const [path = ''] = invocation.args
  const immediate = invocation.values.get('immediate') === true
  const options = { ...textOption(invocation, 'ifMatch'), immediate, signal: invocation.signal }
  const result = await withFiles(invocation, (files) => files.delete(path, options))
  if (!result.existed) throw noSuchFile(path)
  return doneWith(result, `deleted ${escapeControls(path)}`)
}

export async function collect(invocation: Invocation): Promise<CommandResult> {
  const { values, signal, connection } = invocation
  const options = { immediate: values.get('immediate') === true, signal }
  const result = await withFiles(invocation, (files) =>
    withProgress({ label: 'collecting', isQuiet: connection.isQuiet }, () => files.collect(options))
  )
  return doneWith(result, `deleted ${formatCount(result.chunks, 'chunk')}`)
}
