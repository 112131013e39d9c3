import { type KeySpan, spanOfPrefix } from '../../../base/protocol/reads/scan.ts'
import { groupsOf } from '../../../client/calls/arguments.ts'
import type { BackupContext, Moment } from '../../../client/operations/moments/cut.ts'
import { MomentReader } from '../../../client/operations/moments/moment-reader.ts'
import type { ScanStream } from '../../../client/operations/scans/scan.ts'
import {
  type Put,
  prefixOfMarker,
  type RestoreSource,
  readMarkers
} from '../../loading/restore-source.ts'
import { type Page, pagesOf } from '../../moments/contents.ts'
import { type Batches, itemsOf, mapBatches } from '../../moments/merge.ts'
import { batchesOf, WHOLE_SCAN } from '../../moments/scan-batches.ts'

export type RevisedPut = Put & { readonly revision: number }

export interface SourceOptions {
  readonly timeoutMs: number
  readonly signal?: AbortSignal | undefined
  readonly onRead?: ((keys: number) => void) | undefined
}

/** Reads an open moment as if it were a backup, so that a restore needs no file. */
export class MomentSource implements RestoreSource {
  readonly #moment: Moment
  readonly #reader: MomentReader
  /** Leaves out all values. */
  readonly #keyReader: MomentReader
  readonly #options: SourceOptions

  constructor(context: BackupContext, moment: Moment, options: SourceOptions) {
    const { timeoutMs } = options
    this.#moment = moment
    this.#reader = new MomentReader(context, moment, { timeoutMs, knownUpTo: [] })
    const knownUpTo = moment.cuts.map(({ position }) => position)
    this.#keyReader = new MomentReader(context, moment, { timeoutMs, knownUpTo })
    this.#options = options
  }

  async markers(): Promise<Map<string, string>> {
    const prefixes: string[] = []
    for await (const batch of this.#below(this.#moment.prefix, this.#keyReader))
      prefixes.push(...batch.flatMap(({ key }) => prefixOfMarker(key) ?? []))
    return await readMarkers(this, prefixes)
  }

  /** Yields no pages, because a restore needs only those of the collections that differ. */
  scan(span: KeySpan): Batches<RevisedPut> {
    return this.#putsOf(this.#reader.keys(span))
  }

  puts(prefix: Uint8Array): AsyncGenerator<RevisedPut> {
    return itemsOf(this.#below(prefix, this.#reader))
  }

  async get(key: Uint8Array): Promise<RevisedPut | undefined> {
    for await (const [put] of this.#putsOf(this.#reader.key(key))) return put
    return undefined
  }

  pages(owner: Pick<Put, 'key' | 'attributes'>): Batches<Page> {
    return pagesOf(this.#reader, owner, this.#options.signal)
  }

  #below(prefix: Uint8Array, reader: MomentReader): Batches<RevisedPut> {
    const span = spanOfPrefix(prefix)
    const groups = groupsOf({ span, prefix }, this.#moment.cuts.length)
    return this.#putsOf(reader.scan({ ...WHOLE_SCAN, groups, span }))
  }

  #putsOf(stream: ScanStream): Batches<RevisedPut> {
    return mapBatches(batchesOf(stream, this.#options.signal), (entries) => {
      this.#options.onRead?.(entries.length)
      return entries.map((entry) => ({ type: 'put', ...entry }))
    })
  }
}
