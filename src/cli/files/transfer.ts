import { existsSync, fstatSync, statSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { basename, join } from 'node:path'
import process from 'node:process'
import type { Readable } from 'node:stream'
import { DiskFault } from '../../base/platform/disk.ts'
import { errorMessage, openErrorMessage } from '../../base/platform/errors.ts'
import type { Files } from '../../layers/files/api.ts'
import { checkNewPath } from '../../layers/files/arguments.ts'
import { CHUNK_BYTES } from '../../layers/files/layout.ts'
import { InvalidOptions } from '../../node/options.ts'
import {
  isStandardOutput,
  STANDARD_STREAM,
  type Write,
  withOutput
} from '../data-files/output-file.ts'
import { writeStdout } from '../output.ts'
import { formatCount, type Progress, withProgress } from '../progress.ts'
import {
  type CommandResult,
  doneWith,
  type Invocation,
  STREAMED,
  type StreamedResult
} from '../result.ts'
import { escapeControls } from '../table.ts'
import { FOLDER_SYNTAX, isFolder, noSuchFile, textOption, withFiles } from './open.ts'

export async function put(invocation: Invocation): Promise<CommandResult> {
  const { args, values, connection, signal } = invocation
  const [file = '', target = ''] = args
  const given = checkNewPath(
    FOLDER_SYNTAX.test(target) ? target.replace(/^\.$/, '') + nameOf(file) : target
  )
  const options = {
    ...textOption(invocation, 'type'),
    ...textOption(invocation, 'ifMatch'),
    ...(values.get('ifAbsent') === true ? ({ ifNoneMatch: '*' } as const) : {}),
    signal
  }
  const { stream, size } = await openInput(file)
  return await withFiles(invocation, async (files) => {
    const isInside = !FOLDER_SYNTAX.test(target) && (await isOnlyFolder(files, given, signal))
    const path = isInside ? `${given}/${nameOf(file)}` : given
    const info = await withProgress(
      { label: 'uploading', isQuiet: connection.isQuiet },
      (progress) => files.write(path, counted(readInput(file, stream), size, progress), options)
    )
    return doneWith(info, `stored ${escapeControls(path)}: ${formatCount(info.size, 'byte')}`)
  }).finally(() => stream.destroy())
}

function nameOf(file: string): string {
  if (file !== STANDARD_STREAM) return basename(file)
  throw new InvalidOptions(
    'PATH must include a file name when the content comes from standard input'
  )
}

/** Whether `path` names a folder but no file. In the file store, one path can name both. */
async function isOnlyFolder(files: Files, path: string, signal: AbortSignal): Promise<boolean> {
  return (await files.open(path, { signal })) === undefined && (await isFolder(files, path, signal))
}

export function get(invocation: Invocation): Promise<CommandResult | StreamedResult> {
  const { args, connection, signal } = invocation
  const [path = '', target = STANDARD_STREAM] = args
  const isStream = isStandardOutput(target)
  if (isStream && connection.isQuiet) {
    throw new InvalidOptions(
      '--json needs a FILE to download to, because the JSON result uses standard output'
    )
  }
  const isQuiet = connection.isQuiet || (isStream && process.stdout.isTTY === true)
  return withFiles(invocation, async (files) => {
    const file = await files.open(path, { signal })
    if (file === undefined) throw await noSuchFile(files, path, signal)
    return await withProgress({ label: 'downloading', isQuiet }, async (progress) => {
      const read = () => counted(file.stream({ signal }), file.size, progress)
      if (isStream) {
        for await (const piece of read()) if (!(await writeStdout(piece))) break
        return STREAMED
      }
      const local = isDirectory(target) ? join(target, basename(path)) : target
      if (isDirectory(local)) throw new InvalidOptions(`cannot write ${local}: it is a directory`)
      const copy = async (write: Write): Promise<void> => {
        for await (const piece of read()) await write(piece)
      }
      await withOutput(local, copy, existsSync(local) ? statSync(local).mode & 0o777 : 0o666)
      return doneWith(file, `wrote ${escapeControls(local)}: ${formatCount(file.size, 'byte')}`)
    })
  })
}

const isDirectory = (path: string): boolean =>
  path.endsWith('/') || (existsSync(path) && statSync(path).isDirectory())

/** The size is 0 if it is unknown. */
async function openInput(file: string): Promise<{ stream: Readable; size: number }> {
  const refuse = (cause: unknown): never => {
    const reason = openErrorMessage(cause)
    const usage = 'the first argument must be the local file'
    throw new InvalidOptions(`cannot read ${file}: ${reason}; ${usage}`, { cause })
  }
  const handle = file === STANDARD_STREAM ? undefined : await open(file).catch(refuse)
  const status = fstatSync(handle?.fd ?? 0)
  if (status.isDirectory()) {
    await handle?.close()
    refuse('it is a directory')
  }
  const stream = handle?.createReadStream({ highWaterMark: CHUNK_BYTES }) ?? process.stdin
  return { stream, size: status.isFile() ? status.size : 0 }
}

async function* readInput(file: string, stream: Readable): AsyncGenerator<Uint8Array> {
  try {
    yield* stream
  } catch (cause) {
    throw new DiskFault(`cannot read ${file}: ${errorMessage(cause)}`, { cause })
  }
}

async function* counted(source: AsyncIterable<Uint8Array>, size: number, progress: Progress) {
  for await (const piece of source) {
    yield piece
    progress.bytes += piece.length
    if (size > 0) progress.fraction = progress.bytes / size
  }
}
