import { firstIndex } from '../../../base/platform/binary-search.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import { hashOf } from '../engine/values/dictionary.ts'

/** A cursor of a node is its id times this number, plus its segment. */
export const SEGMENTS_MAX = 2 ** 13
/** The cursors within a listing have the ids up to this one, and those of nodes higher ones. */
const LISTING_IDS_MAX = 2 ** 28
const SORTED_KEY_UNITS = 512

export interface ScanRequest {
  readonly database: number
  readonly cursor: string
  readonly pattern: ByteString
  readonly count: number
}

export type ScanReply = readonly [cursor: string, keys: readonly ByteString[]]

interface ScanContext {
  /** What a `SCAN` outside the call has returned. */
  scanPage(request: ScanRequest): ScanReply
  listKeys(database: number, pattern: ByteString): readonly ByteString[]
  /** Whether the call has changed any key that matches. */
  hasWritten(database: number, pattern: ByteString): boolean
  /** Whether the key is known to be gone, for example because the call has deleted it. */
  hasDeleted(database: number, key: ByteString): boolean
  charge(units: number): void
}

type Listing = readonly (readonly [hash: number, key: ByteString])[]

/**
 * Answers the `SCAN` commands of one script or transaction. Each page from outside makes the call
 * start again, so only its first `SCAN` gets one. Further ones divide a listing of all matching
 * keys, whose cursors are hashes. Outside a call, such a cursor repeats the scan.
 */
export class CallScans {
  readonly #context: ScanContext
  #hasScanned = false
  #firstPage: { readonly cursor: string; readonly keys: ReadonlySet<ByteString> } | undefined
  #listed: { readonly name: string; readonly listing: Listing } | undefined

  constructor(context: ScanContext) {
    this.#context = context
  }

  scan(request: ScanRequest): ScanReply {
    const { database, cursor, pattern } = request
    const context = this.#context
    const isFirst = !this.#hasScanned
    this.#hasScanned = true
    const id = Number(cursor) / SEGMENTS_MAX
    const isInListing = Number.isInteger(id) && id >= 1 && id <= LISTING_IDS_MAX
    // A scan that starts now must return the keys that the call has created.
    const missesOwnKeys = id === 0 && context.hasWritten(database, pattern)
    const page = isFirst && !isInListing && !missesOwnKeys ? context.scanPage(request) : undefined
    if (page !== undefined) this.#firstPage = { cursor: page[0], keys: new Set(page[1]) }
    const [next, keys] = page ?? this.#fromListing(request, isInListing ? id - 1 : 0)
    return [next, keys.filter((key) => !context.hasDeleted(database, key))]
  }

  #fromListing(request: ScanRequest, firstHash: number): ScanReply {
    const listing = this.#listing(request)
    const keys: ByteString[] = []
    const start = firstIndex(listing.length, (at) => (listing[at]?.[0] ?? 0) >= firstHash)
    for (let at = start; at < listing.length; at++) {
      const [hash, key] = listing[at] as Listing[number]
      if (keys.length >= request.count && hash !== listing[at - 1]?.[0])
        return [`${(hash + 1) * SEGMENTS_MAX}`, keys]
      keys.push(key)
    }
    return ['0', keys]
  }

  #listing({ database, cursor, pattern }: ScanRequest): Listing {
    const name = `${database} ${pattern}`
    const isNewScan = Number(cursor) === 0
    if (this.#listed?.name === name && !isNewScan) return this.#listed.listing
    const returned =
      !isNewScan && cursor === this.#firstPage?.cursor ? this.#firstPage.keys : undefined
    const keys = this.#context.listKeys(database, pattern).filter((key) => !returned?.has(key))
    this.#context.charge(keys.length * SORTED_KEY_UNITS)
    const listing = keys.map((key) => [hashOf(key), key] as const).sort((a, b) => a[0] - b[0])
    this.#listed = { name, listing }
    return listing
  }
}
