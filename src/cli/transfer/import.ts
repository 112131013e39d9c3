import { WaitGroup } from '../../base/platform/wait-group.ts'
import { startsWith, utf8 } from '../../base/protocol/bytes.ts'
import { losslessText } from '../../base/protocol/encoding/lossless-text.ts'
import { loadHash } from '../../base/protocol/keys/partitioning.ts'
import { createCallContext } from '../../client/operations/call-context.ts'
import { WriteOrder } from '../../client/operations/order/write-order.ts'
import { toByteString } from '../../client/redis/byte-string.ts'
import { redisKeyOf } from '../../client/redis/key-layout.ts'
import { RemoteRedis } from '../../client/redis/remote-call.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import { RedisPlacements } from '../../layers/loading/redis-placements.ts'
import { bytesClient } from '../../layers/moments/bytes-client.ts'
import { InvalidOptions } from '../../node/options.ts'
import { withRouter } from '../connection.ts'
import { InputFiles } from '../data-files/input-files.ts'
import { incomplete } from '../incomplete.ts'
import { parseKeyPart } from '../input.ts'
import { printMessage } from '../output.ts'
import { formatCount, type Progress, withProgress } from '../progress.ts'
import { type CommandResult, EXIT, type Invocation } from '../result.ts'
import type { Line } from './format.ts'
import { isEmbedded } from './json.ts'
import { MisreadText } from './misread-text.ts'
import {
  checkSize,
  fieldNamed,
  InvalidRecord,
  type KeyRecord,
  quote,
  ROW_ADVICE,
  type Row,
  recordOf
} from './record.ts'
import { type CheckedRecord, writeAll } from './record-writer.ts'
import { redisWritesOf } from './redis-values.ts'
import { RepeatedKeys } from './repeated-keys.ts'
import { Source } from './source.ts'
import { ImportedStores } from './stores.ts'

const PROBLEMS_SHOWN_MAX = 10
const LINES_PER_PROBLEM_MAX = 5
/** The labels that spreadsheets give to a row of sums, in their most common languages. */
const TOTALS = [
  '(grand |sub)?(total[es]*|totaal|sum|summe|somme|suma)( g[eé]n[eé]rale?)?',
  'gesamt(summe|ergebnis)?',
  'итого',
  '[合总総][計计]'
]
const TOTAL = new RegExp(`^(${TOTALS.join('|')}) ?:?$`, 'i')

/** Checks the whole input, and writes it only if every line is valid. */
export async function importFile(
  invocation: Invocation,
  connect = withRouter,
  print = printMessage
): Promise<CommandResult> {
  const { args, values, connection, signal } = invocation
  const [file = '-'] = args
  const { isQuiet } = connection
  const dryRun = values.get('dryRun') === true
  await using source = await Source.open(file, signal)
  const reader = new RecordReader(source, invocation)
  await withProgress({ label: 'checking', isQuiet }, (progress) => reader.check(progress))
  const omissions = reader.omissions()
  for (const message of [...omissions, ...reader.warnings()]) print(message)
  const { replaced } = reader
  const failed = dryRun
    ? 0
    : await connect(connection, signal, (router) => write(reader, router, invocation))
  const { expired } = reader
  const keys = Math.max(0, reader.lines - replaced - expired)
  const facts = [
    `${dryRun ? 'would import' : 'imported'} ${formatCount(keys, 'key')}`,
    ...(replaced > 0 ? [`dropped ${formatCount(replaced, 'duplicate')}`] : []),
    ...(expired > 0 ? [`skipped ${formatCount(expired, 'expired key')}`] : []),
    ...(failed > 0 ? [`${formatCount(failed, 'item')} could not be imported`] : [])
  ]
  return {
    json: () => ({
      keys,
      expired,
      dryRun,
      ...(replaced > 0 && { duplicates: replaced }),
      ...(failed > 0 && { skipped: failed })
    }),
    plain: () => facts.join('; '),
    exitCode: failed + omissions.length > 0 ? EXIT.no : EXIT.done
  }
}

/** Returns the number of files, tables and indexes that had to be left out. */
async function write(
  reader: RecordReader,
  router: RequestRouter,
  { connection: { isQuiet, timeoutMs }, signal }: Invocation
): Promise<number> {
  const { stores } = reader
  await using files = new InputFiles(signal)
  const context = createCallContext(router)
  const cluster = { kv: bytesClient(context, timeoutMs), call: { signal } }
  const display = { label: 'checking stores', isQuiet: isQuiet || !stores.mayExist }
  await withProgress(display, (progress) => stores.check(cluster, files, reader.records(progress)))
  for (const warning of await reader.placements.apply(router, timeoutMs)) printMessage(warning)
  const writer = {
    writes: new WriteOrder(context, new WaitGroup()),
    remote: new RemoteRedis(router),
    timeoutMs
  }
  return await withProgress({ label: 'importing', isQuiet }, async (progress) => {
    await writeAll(stores.without(reader.records(progress)), writer)
    return await stores.write()
  }).catch((error: unknown) => {
    throw incomplete('import', error, signal)
  })
}

interface SelectedRecord extends CheckedRecord {
  readonly isExpired: boolean
}

class RecordReader {
  /** The selected lines that begin a value. */
  lines = 0
  expired = 0
  /** How many of `lines` a later line replaces. Set by `check`. */
  replaced = 0
  readonly placements = new RedisPlacements()
  readonly stores = new ImportedStores()
  readonly #misread = new MisreadText()
  readonly #ignoredFields = new Set<string>()
  /** The first keys that are on several lines. */
  readonly #repeatedKeys = new Set<string>()
  /** The last selected row. */
  #last: { readonly line: number; readonly row: Row } | undefined
  /**
   * The position of the last value of each repeated key that has a line with an expiry. Its earlier
   * values must be left out, because an expired line does not overwrite them.
   */
  readonly #lastPositions = new Map<string, number>()
  readonly #source: Source
  readonly #invocation: Invocation
  readonly #prefix: Uint8Array
  readonly #toPrefix: Uint8Array

  constructor(source: Source, invocation: Invocation) {
    this.#source = source
    this.#invocation = invocation
    const prefix = this.#text('prefix') ?? ''
    this.#prefix = parseKeyPart('--prefix', prefix, false)
    this.#toPrefix = parseKeyPart('--to-prefix', this.#text('toPrefix') ?? prefix, false)
  }

  /** Rejects with InvalidOptions, which names the first lines with each kind of problem. */
  async check(progress: Progress): Promise<void> {
    const problems = new Map<string, number[]>()
    let refused = 0
    const records = this.#read(progress, (line, reason) => {
      refused++
      const lines = problems.get(reason) ?? []
      if (lines.length < LINES_PER_PROBLEM_MAX) lines.push(line)
      if (problems.size < PROBLEMS_SHOWN_MAX) problems.set(reason, lines)
    })
    await loadHash()
    const repeated = new RepeatedKeys()
    for await (const record of records) {
      if (!record.appends) repeated.add(record.key)
      if (record.isExpired) continue
      this.placements.add(record)
      this.stores.add(record)
      if (record.redis === undefined) this.#misread.add(record)
    }
    this.replaced = repeated.count()
    if (refused === 0) {
      if (this.replaced > 0) await this.#findRepeated(repeated, progress)
      return
    }
    const list = [...problems]
      .map(([reason, lines]) => `Line ${lines.join(', line ')}: ${reason}`)
      .join('. ')
    const summary = `${this.#source.name} has ${formatCount(refused, 'invalid line')}`
    throw new InvalidOptions(`${summary}, so nothing was written. ${list}`)
  }

  /** What the import leaves out. Call after `check`. */
  omissions(): readonly string[] {
    const fields = [...this.#ignoredFields].map(
      (name) => `the field ${quote(name)} is left out; ${ROW_ADVICE}`
    )
    if (this.replaced === 0) return fields
    const keys = [...this.#repeatedKeys].map(quote).join(', ')
    return [
      ...fields,
      `left out ${formatCount(this.replaced, 'line')}, because only the last line of a key is ` +
        `kept. The repeated keys include ${keys}`
    ]
  }

  /** What the import may have misunderstood. Call after `check`. */
  warnings(): readonly string[] {
    const { line, row = {} } = this.#last ?? {}
    const label = Object.values(row).find((cell) => cell !== '')
    const total =
      typeof label === 'string' && TOTAL.test(label.trim())
        ? `the last row, ${quote(label)} on line ${line}, looks like a total, but is imported`
        : undefined
    return [this.#misread.warning(), total].filter((warning) => warning !== undefined)
  }

  /** Yields the records to write. */
  async *records(progress: Progress): AsyncGenerator<CheckedRecord> {
    const last = this.#lastPositions
    for await (const record of this.#read(progress)) {
      const isReplaced = last.size > 0 && this.lines < (last.get(toByteString(record.key)) ?? 0)
      if (isReplaced && record.isExpired && !record.appends) this.expired--
      if (!isReplaced && !record.isExpired) yield record
    }
  }

  async #findRepeated(repeated: RepeatedKeys, progress: Progress): Promise<void> {
    const expiredKeys = new Set<string>()
    for await (const { key, appends, expiresAt, isExpired } of this.#read(progress)) {
      if (appends || !repeated.mayRepeat(key)) continue
      if (this.#repeatedKeys.size < PROBLEMS_SHOWN_MAX) this.#repeatedKeys.add(losslessText(key))
      const name = toByteString(key)
      if (expiresAt !== undefined || this.#lastPositions.has(name))
        this.#lastPositions.set(name, this.lines)
      // An expired line that is replaced counts only as a duplicate.
      if (expiredKeys.delete(name)) this.expired--
      if (isExpired) expiredKeys.add(name)
    }
  }

  /** Yields and counts all selected records. Those that have expired are not validated. */
  async *#read(progress: Progress, onInvalid = failAsChanged): AsyncGenerator<SelectedRecord> {
    this.lines = 0
    this.expired = 0
    const keyField = this.#text('key')
    const options = { format: this.#text('format'), encoding: this.#text('encoding'), keyField }
    for await (const line of await this.#source.lines(options)) {
      this.#invocation.signal.throwIfAborted()
      progress.keys = this.lines - this.expired
      progress.fraction = this.#source.fraction
      try {
        const row = line.parse()
        const record = this.#select(recordOf(row, keyField, Date.now()), line)
        if (record === undefined) continue
        if (keyField === undefined) this.#findIgnored(row)
        this.#last = { line: line.number, row }
        yield record
      } catch (error) {
        if (!(error instanceof InvalidRecord)) throw error
        onInvalid(line.number, error.message)
      }
    }
  }

  #findIgnored(row: Row): void {
    for (const [name, cell] of Object.entries(row)) {
      if (fieldNamed(name) !== undefined || cell === '' || cell === null) continue
      if (this.#ignoredFields.size < PROBLEMS_SHOWN_MAX) this.#ignoredFields.add(name)
    }
  }

  #select(record: KeyRecord, { number: line, isJson }: Line): SelectedRecord | undefined {
    const { key, expiresAt = Number.POSITIVE_INFINITY } = record
    if (!startsWith(key, this.#prefix)) return undefined
    const rest = key.subarray(this.#prefix.length)
    const moved = { ...record, line, key: Buffer.concat([this.#toPrefix, rest]) }
    if (!record.appends) this.lines++
    if (expiresAt <= Date.now()) {
      if (!record.appends) this.expired++
      return { ...moved, redis: undefined, isExpired: true }
    }
    checkSize('key', moved.key)
    const redis = redisWritesOf(moved)
    if (redis !== undefined) return { ...moved, redis, isExpired: false }
    const { text } = record
    // No export has such a string. Redis has no types, so its clients expect the bare text.
    const isTyped = isJson && isEmbedded(text ?? '') && !redisKeyOf(toByteString(moved.key))
    const isString =
      isTyped || (text !== undefined && this.#invocation.values.get('strings') === true)
    const value = checkSize('value', isString ? utf8(JSON.stringify(text)) : record.value)
    return { ...moved, value, redis, isExpired: false }
  }

  #text(name: string): string | undefined {
    return this.#invocation.values.get(name) as string | undefined
  }
}

function failAsChanged(line: number, reason: string): void {
  throw new InvalidOptions(`the file changed during the import. Line ${line}: ${reason}`)
}
