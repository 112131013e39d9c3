import { DiskFault, mayPass } from '../../../../base/platform/disk.ts'
import { isError } from '../../../../base/platform/errors.ts'
import {
  CONSECUTIVE_PAGES_MAX,
  type KeyRange,
  type StateView,
  type StateWrite,
  ViewExpired
} from '../../../../base/platform/state-store.ts'
import { StateDamaged } from '../../../state/rows/damage.ts'
import { spaceUnder } from '../../disk/files.ts'
import type { Database, ReadPage } from './database.ts'
import { toDiskFault } from './faults.ts'
import { OldValues, removeOldValues } from './old-values.ts'
import type { Entry } from './pages.ts'
import { isInRange } from './sections.ts'

/** The most views that have old values. Each needs up to 16 MiB of memory for LevelDB. */
const SAVING_VIEWS_MAX = 8

interface ViewsOptions {
  readonly directory: string
  /** A view expires if its old values would leave less free disk space. */
  readonly freeBytesMin: number
}

interface PageRequest {
  readonly range: KeyRange
  readonly limit: number
  readonly done: Parameters<StateView['page']>[2]
}

/**
 * Views of a database that use none of LevelDB's snapshots (see `Database`). Before a batch changes
 * a key that a view has yet to read, the key's value is saved for that view.
 */
export class Views {
  readonly #database: Database
  readonly #options: ViewsOptions
  readonly #open = new Set<View>()
  readonly #discarding = new Set<Promise<void>>()

  constructor(database: Database, options: ViewsOptions) {
    this.#database = database
    this.#options = options
    removeOldValues(options.directory)
  }

  open(range: KeyRange | undefined): StateView {
    const view: View = new View(this.#database, range, () => this.#forget(view))
    this.#open.add(view)
    return view
  }

  async write(batch: readonly StateWrite[]): Promise<void> {
    // Views that already have old values are long ones. Reads go on while these are served.
    const long = [...this.#open].filter(({ oldValues }) => oldValues !== undefined)
    const readBetween: ReadPage = (...args) => this.#database.read((readPage) => readPage(...args))
    for (const view of long) await this.#save(view, batch, readBetween)
    // A view that is opened once reads wait for the batch will show the batch.
    let others: readonly View[] = []
    await this.#database.write(batch, {
      onWaiting: () => {
        others = [...this.#open].filter((view) => !long.includes(view))
      },
      beforeBatch: async (readPage) => {
        for (const view of others) await this.#save(view, batch, readPage)
      }
    })
  }

  /** Releases all views. */
  async close(): Promise<void> {
    for (const view of this.#open) view.release()
    await Promise.all(this.#discarding)
  }

  async #save(view: View, batch: readonly StateWrite[], readPage: ReadPage): Promise<void> {
    if (!this.#open.has(view)) return
    const writes = batch.filter(({ key }) => view.needs(key))
    if (writes.length === 0) return
    if (view.isBrief) return view.expire(new ViewExpired('a write has overtaken a short read'))
    try {
      view.oldValues ??= this.#createOldValues()
      await view.oldValues.gaps.find(writes, view.end, readPage)
      await view.oldValues.save(writes, (bytes) => this.#reserve(bytes))
    } catch (error) {
      // Releasing a view closes its old values, which fails a save in progress.
      if (!this.#open.has(view)) return
      const cause = isError(error) && !(error instanceof DiskFault) ? (error.cause ?? error) : error
      const fault = toDiskFault('keep old values for a long read', cause)
      const isDamage = fault instanceof StateDamaged
      if (fault instanceof ViewExpired) view.expire(fault)
      else if (mayPass(fault) || isDamage) {
        view.expire(new ViewExpired(fault.message, { cause }))
      } else throw fault
    }
  }

  #createOldValues(): OldValues {
    const count = [...this.#open].filter(({ oldValues }) => oldValues !== undefined).length
    if (count >= SAVING_VIEWS_MAX) {
      throw new ViewExpired(`${count} long reads keep old values, which is the maximum`)
    }
    this.#reserve(0)
    return new OldValues(this.#database, this.#options.directory)
  }

  #reserve(bytes: number): void {
    const { directory, freeBytesMin } = this.#options
    if (spaceUnder(directory).freeBytes - bytes >= freeBytesMin) return
    throw new ViewExpired('the disk has no space for the old values of a long read')
  }

  #forget(view: View): void {
    if (!this.#open.delete(view) || view.oldValues === undefined) return
    const discarding = view.oldValues.discard().finally(() => this.#discarding.delete(discarding))
    this.#discarding.add(discarding)
  }
}

class View implements StateView {
  /** Undefined as long as no key that the view needs has changed. */
  oldValues: OldValues | undefined
  readonly isBrief: boolean
  readonly #database: Database
  readonly #onEnd: () => void
  /** The keys that may still be read. Undefined for all keys. */
  #range: KeyRange | undefined
  #pageCount = 0
  /** While a page's callback runs, collects the requests that may follow without a batch. */
  #following: PageRequest[] | undefined
  #expiry: ViewExpired | undefined
  #isReleased = false

  constructor(database: Database, range: KeyRange | undefined, onEnd: () => void) {
    this.#database = database
    this.#range = range
    this.isBrief = range?.isBrief ?? false
    this.#onEnd = onEnd
  }

  page(range: KeyRange, limit: number, done: PageRequest['done']): void {
    if (this.#range !== undefined) this.#range = range
    const request = { range, limit, done }
    const mayFollow = ++this.#pageCount <= CONSECUTIVE_PAGES_MAX
    if (mayFollow && this.#following !== undefined) this.#following.push(request)
    // If `done` throws, the rejection is left unhandled.
    else void this.#serve(request)
  }

  release(): void {
    this.#isReleased = true
    this.#onEnd()
  }

  expire(fault: ViewExpired): void {
    this.#expiry = fault
    this.#onEnd()
  }

  /** The key before which the view ends. Gaps are not sought beyond it. */
  get end(): Uint8Array {
    return this.#range?.lt ?? Uint8Array.of(0xff)
  }

  needs(key: Uint8Array): boolean {
    return this.#range === undefined || isInRange(key, this.#range)
  }

  async #serve(request: PageRequest): Promise<void> {
    // Whether there are old values is known only after any batch that the page waits for.
    const oldValues = await this.#database.read(async (readPage) => {
      if (this.oldValues !== undefined) return this.oldValues
      await this.#serveUnchanged(readPage, request)
      return undefined
    })
    if (oldValues === undefined) return
    this.#report(request, await attempt(oldValues.page(request.range, request.limit)))
  }

  async #serveUnchanged(readPage: ReadPage, first: PageRequest): Promise<void> {
    const requests = [first]
    for (const request of requests) {
      const result = await attempt(readPage(request.range, request.limit))
      this.#following = requests
      this.#report(request, result)
      this.#following = undefined
    }
  }

  #report({ done }: PageRequest, page: readonly Entry[] | DiskFault): void {
    if (this.#isReleased) return
    const result = this.#expiry ?? page
    if (result instanceof DiskFault) done(result, [])
    else done(undefined, result)
  }
}

const attempt = (reading: Promise<Entry[]>): Promise<Entry[] | DiskFault> =>
  reading.catch((error: unknown) => toDiskFault('read the state store', error))
