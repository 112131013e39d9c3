import { setMaxListeners } from 'node:events'
import { unreachable } from '../../../base/platform/assert.ts'
import { clockOffsetOf, dateOfMoment } from '../../../base/protocol/history/dates.ts'
import { type Stamp, timeOfStamp } from '../../../base/protocol/history/stamp.ts'
import { RECENT_MS } from '../../../base/protocol/timing.ts'
import { Archive } from '../../../layers/archive/archive.ts'
import { BATCH_MS } from '../../../layers/archive/step-batches.ts'
import { type ArchiveEvent, ArchiveWriter, type GapCause } from '../../../layers/archive/writer.ts'
import { type Cluster, mapOf } from '../../../layers/moments/cluster.ts'
import { requireWholeAt } from '../../../layers/moments/whole-moment.ts'
import { InvalidOptions } from '../../../node/options.ts'
import { sinkFor } from '../../log-sink.ts'
import { printMessage } from '../../output.ts'
import { formatCount } from '../../progress.ts'
import { type Invocation, STREAMED, type StreamedResult } from '../../result.ts'
import { kebab } from '../../settings.ts'
import { recordBackup } from '../record.ts'
import { reportJson, reportLine } from '../report.ts'
import { withTarget } from '../target.ts'
import { openStore } from './location.ts'

const UNSUPPORTED = ['every', 'since', 'at', 'prefix', 'table', 'folder', 'file', 'base64url']
const DEFAULT_FULL_EVERY_MS = 86_400_000
/** How often a lasting state is reported, and the time of the backup recorded in the cluster. */
const REPEAT_MS = RECENT_MS
const GAP_CAUSES: Readonly<Record<GapCause, string>> = {
  history: 'the history no longer has that time',
  incomplete: 'the cluster was an incomplete standby',
  rollback: 'the cluster runs on older copies of its disks, and lacks changes that the archive has'
}

/** `keymesh backup --follow ARCHIVE`: runs until a signal arrives. */
export async function follow(invocation: Invocation): Promise<StreamedResult> {
  const { args, signal } = invocation
  const options = readOptions(invocation)
  // The store outlasts the signal, to take the changes that have already arrived.
  const late = new AbortController()
  signal.addEventListener('abort', () => setTimeout(() => late.abort(), BATCH_MS).unref())
  setMaxListeners(0, late.signal)
  const archive = new Archive(await openStore(args[0] ?? '', late.signal))
  try {
    return await withTarget(invocation, (source) => {
      const report = new Report(invocation, source)
      const onEvent = (event: ArchiveEvent): void => report.add(event)
      return new ArchiveWriter(source, archive, { ...options, onEvent }).run()
    })
  } catch (error) {
    if (signal.aborted) return STREAMED
    throw error
  }
}

function readOptions({ values }: Invocation) {
  const option = UNSUPPORTED.find((name) => values.has(name))
  if (option !== undefined)
    throw new InvalidOptions(
      `--follow and --${kebab(option)} cannot be combined; an archive has all changes of all keys`
    )
  const keep = (values.get('keep') as number | undefined) ?? Infinity
  const fullEveryMs = (values.get('fullEvery') as number | undefined) ?? DEFAULT_FULL_EVERY_MS
  if (keep === 0) throw new InvalidOptions('--keep: must be at least 1')
  if (fullEveryMs < BATCH_MS)
    throw new InvalidOptions(`--full-every: must be at least ${BATCH_MS / 1_000}s`)
  return { keep, fullEveryMs, withUsers: values.get('withUsers') === true }
}

class Report {
  readonly #invocation: Invocation
  readonly #source: Cluster
  readonly #lastAt = new Map<ArchiveEvent['type'], number>()
  #isFollowing = false

  constructor(invocation: Invocation, source: Cluster) {
    this.#invocation = invocation
    this.#source = source
  }

  add(event: ArchiveEvent): void {
    const { connection } = this.#invocation
    const { type } = event
    switch (event.type) {
      case 'full':
        return this.#print({ type, ...reportJson(event) }, reportLine(event))
      case 'saving':
        if (event.keys < event.total && !connection.isQuiet && this.#isDue(type, BATCH_MS))
          printMessage(`saving a full backup: ${Math.floor((100 * event.keys) / event.total)}%`)
        return
      case 'archived':
        return this.#archived(event.stamp)
      case 'gap': {
        const [from, to] = [this.#time(event.after), this.#time(event.stamp)]
        const { cause } = event
        const line = `gap from ${from} to ${to}: ${GAP_CAUSES[cause]}, so a new full backup begins`
        return this.#print({ type, from, to, cause }, line)
      }
      case 'lost':
        this.#isFollowing = false
        return this.#print(event, `${event.name} has vanished, so a new full backup begins`)
      case 'pruned':
        return this.#print(event, `deleted ${formatCount(event.files, 'old file')}`)
      case 'waiting':
        return this.#warn(
          type,
          `waiting for partitions of the cluster: ${event.partitions.join(', ')}`
        )
      case 'retrying':
        return this.#warn(type, `trying again: ${event.message}`)
      default:
        unreachable(event)
    }
  }

  #archived(stamp: Stamp): void {
    const time = this.#time(stamp)
    if (!this.#isFollowing || this.#invocation.values.get('json') === true)
      this.#print({ type: 'archived', time }, `archived up to ${time}; following`)
    this.#isFollowing = true
    if (this.#isDue('archived', REPEAT_MS))
      void recordBackup(this.#invocation, () => this.#timeOfData(stamp))
  }

  /** A standby's history advances also while it copies nothing. */
  async #timeOfData(stamp: Stamp): Promise<number> {
    const cursor = await requireWholeAt(this.#source, stamp)
    return cursor?.stamp ? cursor.time - clockOffsetOf(mapOf(this.#source)) : timeOfStamp(stamp)
  }

  #warn(type: ArchiveEvent['type'], message: string): void {
    if (!this.#isDue(type, REPEAT_MS) && !this.#isFollowing) return
    this.#isFollowing = false
    printMessage(message)
  }

  #isDue(type: ArchiveEvent['type'], everyMs: number): boolean {
    if (performance.now() - (this.#lastAt.get(type) ?? -Infinity) < everyMs) return false
    this.#lastAt.set(type, performance.now())
    return true
  }

  #print(json: object, line: string): void {
    sinkFor(1).write(`${this.#invocation.values.get('json') ? JSON.stringify(json) : line}\n`)
  }

  #time(stamp: Stamp): string {
    return new Date(dateOfMoment(mapOf(this.#source), stamp)).toISOString()
  }
}
