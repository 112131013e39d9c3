import {
  arrayOf,
  element,
  fields,
  flag,
  frameOf,
  integer,
  peerId,
  string,
  tuple
} from '../encoding/head.ts'
import type { ValueOf } from '../encoding/layout.ts'
import { asBytes } from '../encoding/msgpack.ts'
import type { NodeId, StoreId } from '../ids.ts'
import { FRAME_BODY_BYTES_MAX } from '../limits.ts'
import { encodeFrame, FRAME, type Frame, type Parts } from '../links/frame.ts'
import { decodeHealthReport, type HealthReport } from './report.ts'

const DIGEST_BYTES = 32
const NOTICE_NONCE = 2 ** 32
const SEEN_MAX = 4_096
const STORE_ID_BYTES = 32

export interface HealthMessage {
  /** Whether the sender has recently had a frame from the receiver on their link. */
  readonly isReceiving: boolean
  readonly report: HealthReport
}

const HEALTH = frameOf(FRAME.health, flag)

/** `report` is the result of `encodeHealthReport`. */
export function encodeHealth(isReceiving: boolean, report: Uint8Array): Parts {
  return HEALTH.encode(isReceiving, [report])
}

export function decodeHealth({ head, body }: Frame): HealthMessage {
  return { isReceiving: HEALTH.decode(head), report: decodeHealthReport(body) }
}

/** The two ends of a frame that a third node passes on. */
export type Route = ValueOf<typeof ROUTE>
const ROUTE = fields({
  from: peerId,
  to: peerId,
  /** Identifies the sending process, whose hello the receiver must have accepted. */
  bootNonce: integer
})
const ENVELOPE = frameOf(FRAME.envelope, ROUTE)

/** `frame` must not be a request, reply or map. Returns undefined if it is too large. */
export function encodeEnvelope(route: Route, frame: Parts): Parts | undefined {
  if (frame.reduce((sum, { length }) => sum + length, 0) > FRAME_BODY_BYTES_MAX) return undefined
  return ENVELOPE.encode(route, frame)
}

/**
 * An envelope in which a relay says that frames of `from` may be waiting behind other data. No
 * process has its boot nonce.
 */
export function encodeDelayNotice(from: NodeId, to: NodeId): Parts {
  return ENVELOPE.encode({ from, to, bootNonce: NOTICE_NONCE }, encodeFrame([FRAME.envelope]))
}

export const isDelayNotice = ({ bootNonce }: Route): boolean => bootNonce === NOTICE_NONCE

export function decodeEnvelope({ head, body }: Frame): Route & { readonly bytes: Uint8Array } {
  return { ...ENVELOPE.decode(head), bytes: body }
}

/** Shortens the reply to a boot query, which otherwise has the records of all nodes. */
export type BootFilter =
  /** Asks for the records of these data directories. */
  | { readonly stores: readonly StoreId[] }
  /** Asks for no records if the boots of the receiver and its linked nodes have this digest. */
  | { readonly digest: Uint8Array }

const STORE_ID = string(STORE_ID_BYTES)
const STORE_IDS = arrayOf(SEEN_MAX, STORE_ID)

/** A list of store ids, or a digest. */
const BOOT_FILTER = element<BootFilter>(
  (value) =>
    Array.isArray(value)
      ? { stores: STORE_IDS.read([value], 0) }
      : { digest: asBytes(value, DIGEST_BYTES) },
  (filter) => ('stores' in filter ? filter.stores : filter.digest)
)

/** `nonce` is the boot nonce of the node that asks. */
const BOOT_ROUND = { nonce: integer, round: integer }

export const BOOT_QUERY = frameOf(FRAME.bootQuery, fields({ ...BOOT_ROUND, filter: BOOT_FILTER }))

const SEEN_BOOT = tuple(
  fields({ storeId: STORE_ID, bootCount: integer, bootNonce: integer, durableSequence: integer })
)

/** `seen` has the latest boot and log position that the sender has seen of each data directory. */
export const BOOT_REPLY = frameOf(
  FRAME.bootReply,
  fields({ ...BOOT_ROUND, seen: arrayOf(SEEN_MAX, SEEN_BOOT) })
)
