import { concatBytes, equalBytes } from '../../base/protocol/bytes.ts'
import { loadHash } from '../../base/protocol/partitioning.ts'
import { backendOf } from '../../client/keymesh.ts'
import { RemoteRedis } from '../../client/redis/remote-call.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import { RedisPlacements } from '../../layers/backup/redis-placements.ts'
import { InvalidOptions } from '../../node/options.ts'
import { incomplete } from '../backup/incomplete.ts'
import { InputFiles } from '../backup/input-files.ts'
import { clientOn, withRouter } from '../connection.ts'
import { parseKeyPart } from '../input.ts'
import { printMessage } from '../output.ts'
import { formatCount, type Progress, withProgress } from '../progress.ts'
import { type CommandResult, EXIT, type Invocation } from '../result.ts'
import {
  checkSize,
  InvalidRecord,
  isKnownField,
  type KeyRecord,
  quote,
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

/** Checks the whole input, and writes it only if every line is valid. */
export async function importFile(invocation: Invocation): Promise<CommandResult> {
  const {
    args: [file = '-'],
    values,
    connection,
    signal
  } = invocation
  const { isQuiet } = connection
  const dryRun = values.get('dryRun') === true
  await using source = await Source.open(file, signal)
  const reader = new RecordReader(source, invocation)
  await withProgress({ label: 'checking', isQuiet }, (progress) => reader.check(progress))
  for (const name of reader.ignoredFields) {
    printMessage(
      `the field ${quote(name)} is ignored; to store whole rows, name the key field with --key ` +
        'FIELD'
    )
  }
  const { replaced } = reader
  if (replaced > 0) {
    printMessage(
      `${formatCount(replaced, 'line')} with the same key as an earlier one; only the last line ` +
        'of a key is kept'
    )
  }
  const failed = dryRun
    ? 0
    : await withRouter(connection, signal, (router) => write(reader, router, invocation))
  const { expired } = reader
  const keys = Math.max(0, reader.keys - replaced)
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
    exitCode: failed > 0 ? EXIT.no : EXIT.done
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
  await withProgress(
    { label: 'checking stores', isQuiet: isQuiet || !stores.mayExist },
    (progress) =>
      stores.check(
        { kv: clientOn(router, timeoutMs), call: { signal } },
        files,
        reader.records(progress)
      )
  )
  for (const warning of await reader.placements.apply(router, timeoutMs)) printMessage(warning)
  const writer = { context: backendOf(router).context, remote: new RemoteRedis(router), timeoutMs }
  return await withProgress({ label: 'importing', isQuiet }, async (progress) => {
    await writeAll(stores.without(reader.records(progress)), writer)
    return await stores.write()
  }).catch((error: unknown) => {
    throw incomplete('import', error, signal)
  })
}

class RecordReader {
  keys = 0
  expired = 0
  /** How many of `keys` a later line replaces. Set by `check`. */
  replaced = 0
  readonly placements = new RedisPlacements()
  readonly stores = new ImportedStores()
  readonly ignoredFields = new Set<string>()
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
    const records = this.records(progress, (line, reason) => {
      refused++
      const lines = problems.get(reason) ?? []
      if (lines.length < LINES_PER_PROBLEM_MAX) lines.push(line)
      if (problems.size < PROBLEMS_SHOWN_MAX) problems.set(reason, lines)
    })
    await loadHash()
    const repeated = new RepeatedKeys()
    for await (const record of records) {
      if (!record.appends) repeated.add(record.key)
      this.placements.add(record)
      this.stores.add(record)
    }
    this.replaced = repeated.count()
    if (refused === 0) return
    const list = [...problems]
      .map(([reason, lines]) => `Line ${lines.join(', line ')}: ${reason}`)
      .join('. ')
    const summary = `${this.#source.name} has ${formatCount(refused, 'invalid line')}`
    throw new InvalidOptions(`${summary}, so nothing was written. ${list}`)
  }

  async *records(progress: Progress, onInvalid = failAsChanged): AsyncGenerator<CheckedRecord> {
    this.keys = 0
    this.expired = 0
    const keyField = this.#text('key')
    const options = { format: this.#text('format'), encoding: this.#text('encoding'), keyField }
    for await (const line of await this.#source.lines(options)) {
      this.#invocation.signal.throwIfAborted()
      progress.keys = this.keys
      progress.fraction = this.#source.fraction
      try {
        const row = line.parse()
        if (keyField === undefined) this.#findIgnored(row)
        const record = this.#select(recordOf(row, keyField, Date.now()))
        if (record === undefined) continue
        const redis = redisWritesOf(record)
        if (redis === undefined) checkSize('value', record.value)
        yield { ...record, line: line.number, redis }
      } catch (error) {
        if (!(error instanceof InvalidRecord)) throw error
        onInvalid(line.number, error.message)
      }
    }
  }

  #findIgnored(row: Row): void {
    for (const name of Object.keys(row)) {
      if (this.ignoredFields.size < PROBLEMS_SHOWN_MAX && !isKnownField(name))
        this.ignoredFields.add(name)
    }
  }

  #select(record: KeyRecord): KeyRecord | undefined {
    const { key, expiresAt = Number.POSITIVE_INFINITY } = record
    const { length } = this.#prefix
    if (!equalBytes(key.subarray(0, length), this.#prefix)) return undefined
    if (expiresAt <= Date.now()) {
      if (!record.appends) this.expired++
      return undefined
    }
    if (!record.appends) this.keys++
    return { ...record, key: checkSize('key', concatBytes([this.#toPrefix, key.subarray(length)])) }
  }

  #text(name: string): string | undefined {
    return this.#invocation.values.get(name) as string | undefined
  }
}

function failAsChanged(line: number, reason: string): void {
  throw new InvalidOptions(`the file changed during the import. Line ${line}: ${reason}`)
}
