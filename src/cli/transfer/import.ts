import { backendOf } from '../../client/keymesh.ts'
import { toPromise } from '../../client/promises.ts'
import { type BaseContext, QueuedCall } from '../../operations/queued-call.ts'
import { concatBytes, equalBytes } from '../../protocol/bytes.ts'
import { errorOf, failure } from '../../protocol/errors.ts'
import type { DataOperation } from '../../protocol/key-operation.ts'
import type { CallOutcome } from '../../routing/types.ts'
import { InvalidOptions } from '../../server/options.ts'
import { withRouter } from '../connection.ts'
import { parseKeyPart } from '../input.ts'
import { printMessage } from '../output.ts'
import { formatCount, type Progress, withProgress } from '../progress.ts'
import { type CommandResult, EXIT, type Invocation } from '../result.ts'
import type { FormatName } from './formats.ts'
import { checkSize, InvalidRecord, type KeyRecord, recordOf } from './record.ts'
import { Source } from './source.ts'

const BATCH_KEYS_MAX = 512
const BATCH_BYTES_MAX = 2 * 1024 * 1024
const PROBLEMS_SHOWN_MAX = 10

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
  if (!dryRun) {
    await withRouter(connection, signal, (router) =>
      withProgress({ label: 'importing', isQuiet }, (progress) =>
        writeAll(reader.records(progress), { ...invocation, context: backendOf(router).context })
      ).catch((error: unknown) => {
        if (!isQuiet) printMessage('the import is incomplete; it is safe to run it again')
        throw error
      })
    )
  }
  const { keys, expired } = reader
  const skipped = expired === 0 ? '' : `; skipped ${formatCount(expired, 'expired key')}`
  return {
    json: () => ({ keys, expired, dryRun }),
    plain: () => `${dryRun ? 'would import' : 'imported'} ${formatCount(keys, 'key')}${skipped}`,
    exitCode: EXIT.done
  }
}

class RecordReader {
  keys = 0
  expired = 0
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

  /** Rejects with InvalidOptions, which names the first line with each kind of problem. */
  async check(progress: Progress): Promise<void> {
    const problems = new Map<string, number>()
    let refused = 0
    const records = this.records(progress, (line, reason) => {
      refused++
      if (problems.size < PROBLEMS_SHOWN_MAX && !problems.has(reason)) problems.set(reason, line)
    })
    while (!(await records.next()).done);
    if (refused === 0) return
    const list = [...problems].map(([reason, line]) => `Line ${line}: ${reason}`).join('. ')
    const summary = `${this.#source.name} has ${formatCount(refused, 'invalid line')}`
    throw new InvalidOptions(`${summary}, so nothing was written. ${list}`)
  }

  async *records(progress: Progress, onInvalid = failAsChanged): AsyncGenerator<KeyRecord> {
    this.keys = 0
    this.expired = 0
    for await (const line of await this.#source.lines(
      this.#text('format') as FormatName | undefined
    )) {
      this.#invocation.signal.throwIfAborted()
      progress.keys = this.keys
      progress.fraction = this.#source.fraction
      try {
        const record = this.#select(recordOf(line.parse(), this.#text('key'), Date.now()))
        if (record !== undefined) yield record
      } catch (error) {
        if (!(error instanceof InvalidRecord)) throw error
        onInvalid(line.number, error.message)
      }
    }
  }

  #select(record: KeyRecord): KeyRecord | undefined {
    const { key, expiresAt = Number.POSITIVE_INFINITY } = record
    const { length } = this.#prefix
    if (!equalBytes(key.subarray(0, length), this.#prefix)) return undefined
    if (expiresAt <= Date.now()) {
      this.expired++
      return undefined
    }
    this.keys++
    return { ...record, key: checkSize('key', concatBytes([this.#toPrefix, key.subarray(length)])) }
  }

  #text(name: string): string | undefined {
    return this.#invocation.values.get(name) as string | undefined
  }
}

function failAsChanged(line: number, reason: string): void {
  throw new InvalidOptions(`the file changed during the import. Line ${line}: ${reason}`)
}

type Writer = Invocation & { readonly context: BaseContext }

/** A batch holds each key once and batches do not overlap, so the last line of a key wins. */
async function writeAll(records: AsyncIterable<KeyRecord>, writer: Writer): Promise<void> {
  const batch = new Map<string, KeyRecord>()
  let bytes = 0
  const flush = () => Promise.all([...batch.values()].map((record) => write(record, writer)))
  for await (const record of records) {
    batch.set(Buffer.from(record.key).toString('latin1'), record)
    bytes += record.key.length + record.value.length
    if (batch.size < BATCH_KEYS_MAX && bytes < BATCH_BYTES_MAX) continue
    await flush()
    batch.clear()
    bytes = 0
  }
  await flush()
}

async function write(record: KeyRecord, writer: Writer): Promise<void> {
  const { key, value, expiresAt, contentEncoding, isCounter } = record
  const expiry = expiresAt === undefined ? {} : { ttlMs: Math.max(1, expiresAt - Date.now()) }
  const encoding = contentEncoding === undefined ? {} : { contentEncoding }
  const ifRevision = await mutate({ type: 'put', key, value, ...expiry, ...encoding }, writer)
  // Only an increment marks a value as a counter. It is skipped if the key has changed meanwhile.
  if (isCounter) await mutate({ type: 'increment', key, by: 0, ifRevision }, writer)
}

/** Retries while the cluster is overloaded, and returns the revision of the key. */
async function mutate(operation: DataOperation, { context, connection }: Writer): Promise<number> {
  const { timeoutMs } = connection
  const deadline = context.clock.monotonic() + timeoutMs
  const caller = {
    context,
    options: { timeoutMs },
    isDone: false,
    get remainingMs() {
      return deadline - context.clock.monotonic()
    }
  }
  const outcome = await toPromise<CallOutcome>(undefined, (done) => {
    const call = new QueuedCall(caller, { kind: 'mutate', operation }, done)
    call.start()
    return () => call.cancel()
  })
  const result = outcome.kind === 'mutate' ? outcome.result : undefined
  if (result !== undefined && 'revision' in result) return result.revision
  const reason = result?.type === 'refused' ? result.reason : result?.type
  throw errorOf(failure('invalid_argument', `the cluster refused a write: ${reason}`))
}
