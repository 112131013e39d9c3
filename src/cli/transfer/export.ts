import { batchesOf } from '../../backup/scan-batches.ts'
import { groupsOf, resolveRange } from '../../client/arguments.ts'
import { backendOf } from '../../client/keymesh.ts'
import { ScanStream } from '../../operations/scan.ts'
import { assert } from '../../platform/assert.ts'
import type { ScanEntry } from '../../protocol/scan.ts'
import type { RequestRouter } from '../../routing/request-router.ts'
import { InvalidOptions } from '../../server/options.ts'
import { STANDARD_STREAM, withOutput } from '../backup/output-file.ts'
import { withRouter } from '../connection.ts'
import { NO_PREFIX, parseKeyPart } from '../input.ts'
import { writeStdout } from '../output.ts'
import { formatCount, type Progress, withProgress } from '../progress.ts'
import { type CommandResult, EXIT, type Invocation, type StreamedResult } from '../result.ts'
import { formatBytes } from '../table.ts'
import { FORMATS, type FormatName } from './formats.ts'
import { fieldsOf } from './record.ts'

export async function exportKeys(invocation: Invocation): Promise<CommandResult | StreamedResult> {
  const {
    args: [file = STANDARD_STREAM],
    connection,
    signal
  } = invocation
  const isStream = file === STANDARD_STREAM
  const isQuiet = connection.isQuiet || (isStream && process.stdout.isTTY === true)
  const keys = await withRouter(connection, signal, (router) =>
    withProgress({ label: 'exporting', isQuiet }, async (progress) => {
      const chunks = exportChunks(router, invocation, progress)
      if (isStream) {
        for await (const chunk of chunks) if (!(await writeStdout(chunk))) break
      } else {
        await withOutput(file, async (write) => {
          for await (const chunk of chunks) await write(chunk)
        })
      }
      return progress.keys
    })
  )
  if (isStream) return { type: 'streamed', exitCode: EXIT.done }
  const plain = (): string => `exported ${formatCount(keys, 'key')}`
  return { json: () => ({ keys }), plain, exitCode: EXIT.done }
}

async function* exportChunks(
  router: RequestRouter,
  { args: [file = ''], values, connection, signal }: Invocation,
  progress: Progress
): AsyncIterable<Uint8Array> {
  const byExtension = /\.csv$/i.test(file) ? 'csv' : 'jsonl'
  const format = FORMATS[(values.get('format') as FormatName | undefined) ?? byExtension]
  const prefix = parseKeyPart('--prefix', String(values.get('prefix') ?? ''), false)
  const range = resolveRange(NO_PREFIX, { prefix })
  assert(router.view !== undefined, 'the connected client has no cluster view')
  const groups = groupsOf(range, router.view.map.settings.partitions)
  const all = { reverse: false, keysOnly: false, limit: undefined, consistency: 'strong' } as const
  const stream = new ScanStream(
    backendOf(router).context,
    { ...all, span: range.span, groups },
    { timeoutMs: connection.timeoutMs }
  )
  yield Buffer.from(format.header)
  for await (const entries of batchesOf(stream, signal)) {
    const now = Date.now()
    const chunk = Buffer.from(
      entries.map((entry) => format.write(fieldsOf(checkPlain(entry), now))).join('')
    )
    progress.keys += entries.length
    progress.bytes += chunk.length
    yield chunk
  }
}

function checkPlain(entry: ScanEntry): ScanEntry {
  if (entry.attributes?.pageSet === undefined) return entry
  throw new InvalidOptions(
    `the key ${formatBytes(entry.key)} holds a Redis collection or a long Redis string, which ` +
      'cannot be exported; choose another --prefix, or use "keymesh backup"'
  )
}
