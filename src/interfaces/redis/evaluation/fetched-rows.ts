import {
  anyCount,
  boolean,
  bytes,
  list,
  maybe,
  type ValueOf,
  varint
} from '../../../base/protocol/encoding/layout.ts'
import { struct, trailing } from '../../../base/protocol/encoding/struct.ts'
import { PAGE_SET } from '../../../base/protocol/redis/pages.ts'
import { messageOf } from '../../../client/redis/codec.ts'

export type FetchedKey = ValueOf<typeof FETCHED_KEY>
const FETCHED_KEY = struct({
  revision: varint,
  /** If the key is absent: a log index since which it has not been created. Otherwise 0. */
  absentSince: varint,
  head: maybe(struct({ bytes: bytes(), expiresAtMs: maybe(varint), isEncoded: boolean })),
  pageSet: PAGE_SET
})

export const ABSENT_KEY: FetchedKey = { revision: 0, absentSince: 0, head: undefined, pageSet: '' }

/**
 * The answer to a `fetch` query, read at one moment. If the rows are large, the lists may end
 * early, but each has at least the first requested item.
 */
export type FetchedRows = ReturnType<typeof FETCHED_ROWS.decode>
export const FETCHED_ROWS = messageOf(
  struct({
    time: varint,
    applied: varint,
    keys: list(anyCount, FETCHED_KEY),
    pages: list(anyCount, maybe(bytes())),
    /** That of the partition's log; from version 8. */
    stamp: trailing(varint)
  })
)
