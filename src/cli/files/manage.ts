import { basename } from 'node:path/posix'
import { utf8 } from '../../base/protocol/bytes.ts'
import type { Files, FolderEntry } from '../../layers/files/api.ts'
import { writeStdout } from '../output.ts'
import { formatCount, withProgress } from '../progress.ts'
import {
  type CommandResult,
  doneWith,
  type Invocation,
  STREAMED,
  type StreamedResult
} from '../result.ts'
import { escapeControls, formatBytes } from '../table.ts'
import { FOLDER_SYNTAX, noSuchFile, textOption, withFiles } from './open.ts'

const TIME_COLUMNS = 20
const SIZE_COLUMNS = 13

export function list(invocation: Invocation): Promise<StreamedResult> {
  const { args, values, signal } = invocation
  const format = values.get('json') === true ? JSON.stringify : formatEntry
  const recursive = values.get('recursive') === true
  return withFiles(invocation, async (files) => {
    for await (const entry of entriesAt(files, args[0] ?? '', { recursive, signal })) {
      if (!(await writeStdout(`${format(entry)}\n`))) break
    }
    return STREAMED
  })
}

/** As `ls` does, lists the file itself if `path` names a file. */
async function* entriesAt(
  files: Files,
  path: string,
  options: { readonly recursive: boolean; readonly signal: AbortSignal }
): AsyncGenerator<FolderEntry> {
  const file = FOLDER_SYNTAX.test(path)
    ? undefined
    : await files.open(path, { signal: options.signal })
  if (file !== undefined) yield { kind: 'file', name: basename(path), ...file }
  yield* files.list(path, options)
}

function formatEntry(entry: FolderEntry): string {
  const [time, size] =
    entry.kind === 'file'
      ? [new Date(entry.modified).toISOString().replace(/\.\d+/, ''), String(entry.size)]
      : ['-', '-']
  const path = formatBytes(utf8(entry.path))
  return `${time.padEnd(TIME_COLUMNS)} ${size.padStart(SIZE_COLUMNS)}  ${path}`
}

export function remove(invocation: Invocation): Promise<CommandResult> {
  const [path = ''] = invocation.args
  const immediate = invocation.values.get('immediate') === true
  const options = { ...textOption(invocation, 'ifMatch'), immediate, signal: invocation.signal }
  return withFiles(invocation, async (files) => {
    const result = await files.delete(path, options)
    if (!result.existed) throw await noSuchFile(files, path, options.signal)
    return doneWith(result, `deleted ${escapeControls(path)}`)
  })
}

export async function collect(invocation: Invocation): Promise<CommandResult> {
  const { values, signal, connection } = invocation
  const options = { immediate: values.get('immediate') === true, signal }
  const result = await withFiles(invocation, (files) =>
    withProgress({ label: 'collecting', isQuiet: connection.isQuiet }, () => files.collect(options))
  )
  return doneWith(result, `deleted ${formatCount(result.chunks, 'chunk')}`)
}
