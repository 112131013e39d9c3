import { assert } from '../../base/platform/assert.ts'
import { LEASES_SINCE } from '../../base/protocol/formats.ts'
import { hasExpiryHeader } from '../../base/protocol/redis/databases.ts'
import type { ScanEntry } from '../../base/protocol/scan.ts'
import { groupsOf, keyPart, resolveRange } from '../../client/arguments.ts'
import { backendOf } from '../../client/keymesh.ts'
import type { CallContext } from '../../client/operations/call-context.ts'
import { ScanStream } from '../../client/operations/scans/scan.ts'
import { toByteString, toBytes } from '../../client/redis/byte-string.ts'
import { redisKeyOf } from '../../client/redis/key-layout.ts'
import { RedisReader } from '../../client/redis.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import { redisJson } from '../../interfaces/http/json-bytes.ts'
import { batchesOf } from '../../layers/backup/scan-batches.ts'
import { InvalidOptions } from '../../node/options.ts'
import { STANDARD_STREAM, withOutput } from '../backup/output-file.ts'
import { withRouter } from '../connection.ts'
import { NO_PREFIX, parseKeyPart } from '../input.ts'
import { printMessage, writeStdout } from '../output.ts'
import { formatCount, type Progress, withProgress } from '../progress.ts'
import { type CommandResult, EXIT, type Invocation, type StreamedResult } from '../result.ts'
import { formatBytes } from '../table.ts'
import { CSV } from './csv.ts'
import { JSON_LINES } from './json.ts'
import { type Fields, fieldsOf } from './record.ts'

const COLLECTIONS_IN_FLIGHT_MAX = 16

export async function exportKeys(invocation: Invocation): Promise<CommandResult | StreamedResult> {
  const {
    args: [file = STANDARD_STREAM],
    connection,
    signal
  } = invocation
  const isStream = file === STANDARD_STREAM
  const isQuiet = connection.isQuiet || (isStream && process.stdout.isTTY === true)
  const omitted = { leased: 0 }
  const keys = await withRouter(connection, signal, (router) =>
    withProgress({ label: 'exporting', isQuiet }, async (progress) => {
      const chunks = exportChunks(router, invocation, progress, omitted)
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
  const { leased } = omitted
  const notes = leased > 0 ? [`omitted ${formatCount(leased, 'leased key')}`] : []
  if (isStream) {
    if (!connection.isQuiet) for (const note of notes) printMessage(note)
    return { type: 'streamed', exitCode: EXIT.done }
  }
  const plain = (): string => [`exported ${formatCount(keys, 'key')}`, ...notes].join('; ')
  return {
    json: () => ({ keys, ...(leased > 0 && { omitted: leased }) }),
    plain,
    exitCode: EXIT.done
  }
}

/** Omits leased keys, because nothing would ever delete their imported copies. */
async function* exportChunks(
  router: RequestRouter,
  { args: [file = ''], values, connection, signal }: Invocation,
  progress: Progress,
  omitted: { leased: number }
): AsyncIterable<Uint8Array> {
  const byExtension = /\.csv$/i.test(file) ? 'csv' : 'jsonl'
  const format = (values.get('format') ?? byExtension) === 'csv' ? CSV : JSON_LINES
  const prefix = parseKeyPart('--prefix', String(values.get('prefix') ?? ''), false)
  const range = resolveRange(NO_PREFIX, { prefix })
  assert(router.view !== undefined, 'the connected client has no cluster view')
  const { settings, clusterVersion } = router.view.map
  const groups = groupsOf(range, settings.partitions)
  const all = { reverse: false, keysOnly: false, limit: undefined, consistency: 'strong' } as const
  const { context } = backendOf(router)
  const stream = new ScanStream(
    context,
    { ...all, span: range.span, groups, marksLeases: clusterVersion >= LEASES_SINCE },
    { timeoutMs: connection.timeoutMs }
  )
  yield Buffer.from(format.header)
  const readRedis = (entry: ScanEntry) => redisRows(entry, context, { connection, signal })
  for await (const batch of batchesOf(stream, signal)) {
    const entries = batch.filter(({ isLeased }) => !isLeased)
    omitted.leased += batch.length - entries.length
    for await (const rows of rowsOf(entries, readRedis)) {
      const chunk = Buffer.from(rows.map(format.write).join(''))
      progress.keys += rows.filter(({ append }) => append === undefined).length
      progress.bytes += chunk.length
      yield chunk
    }
  }
}

/** Yields the rows in key order. Prefetches the first page of several Redis values concurrently. */
async function* rowsOf(
  entries: readonly ScanEntry[],
  readRedis: (entry: ScanEntry) => AsyncGenerator<Fields>
): AsyncIterable<readonly Fields[]> {
  const paged = entries.filter(isPaged)
  const begin = async (rest: AsyncGenerator<Fields>) => ({ first: await rest.next(), rest })
  const begun: Awaited<ReturnType<typeof begin>>[] = []
  const rows: Fields[] = []
  for (const entry of entries) {
    if (!isPaged(entry)) {
      rows.push(fieldsOf(entry))
      continue
    }
    if (begun.length === 0) {
      yield rows.splice(0)
      const next = paged.splice(0, COLLECTIONS_IN_FLIGHT_MAX)
      begun.push(...(await Promise.all(next.map(readRedis).map(begin))))
    }
    const value = begun.shift()
    if (value === undefined || value.first.done) continue
    rows.push(value.first.value)
    for await (const row of value.rest) yield [...rows.splice(0), row]
  }
  yield rows
}

const isPaged = ({ attributes }: ScanEntry): boolean => attributes?.pageSet !== undefined

/** Yields a row for each part of a Redis collection or long string, and none if the key is gone. */
async function* redisRows(
  entry: ScanEntry,
  context: CallContext,
  { connection: { timeoutMs }, signal }: Pick<Invocation, 'connection' | 'signal'>
): AsyncGenerator<Fields> {
  const found = redisKeyOf(toByteString(entry.key))
  if (found === undefined) {
    throw new InvalidOptions(
      `cannot export the key ${formatBytes(entry.key)}: it holds a Redis value but is not in ` +
        'a Redis database; choose another --prefix, or use "keymesh backup"'
    )
  }
  if (hasExpiryHeader(entry.value)) {
    printMessage(
      `the fields of ${formatBytes(entry.key)} are exported without their expiry times; ` +
        '"keymesh backup" keeps them'
    )
  }
  const deps = {
    context,
    timeoutMs,
    pagingCall: '',
    fullKey: keyPart,
    checkOptions: () => ({ signal: AbortSignal.any([signal]) })
  }
  let append: string | undefined
  for await (const part of new RedisReader(deps, found.database).pages(toBytes(found.key))) {
    const value = Buffer.from(part.type === 'string' ? part.value : redisJson(part.value))
    yield { ...fieldsOf({ ...entry, value }), type: part.type, append }
    append = 'true'
  }
}
