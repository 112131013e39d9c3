import { fields, flag, frameOf, integer, peerId } from '../encoding/head.ts'
import type { ValueOf } from '../encoding/layout.ts'
import { asArray, asBytes, asInteger, asText, asTuple } from '../encoding/msgpack.ts'
import type { NodeId, StoreId } from '../ids.ts'
import { FRAME_BODY_BYTES_MAX } from '../limits.ts'
import { encodeFrame, FRAME, type Frame, type Parts } from '../links/frame.ts'
import type { Boot } from '../links/handshake.ts'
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

interface BootRound {
  readonly nonce: number
  readonly round: number
}

interface BootQuery extends BootRound {
  readonly filter: BootFilter
}

interface BootReply extends BootRound {
  /** The latest boot and log position that the sender has seen of each data directory. */
  readonly seen: readonly (Boot & { readonly storeId: StoreId })[]
}

/** Head: [kind, sender's boot nonce, round, a list of store ids or a digest] */
export function encodeBootQuery({ nonce, round, filter }: BootQuery): Parts {
  return encodeFrame([
    FRAME.bootQuery,
    nonce,
    round,
    'stores' in filter ? filter.stores : filter.digest
  ])
}

export function decodeBootQuery(head: Frame['head']): BootQuery {
  const [, nonce, round, filter] = asTuple(head, 4)
  return { nonce: asInteger(nonce), round: asInteger(round), filter: asBootFilter(filter) }
}

function asBootFilter(value: unknown): BootFilter {
  if (!Array.isArray(value)) return { digest: asBytes(value, DIGEST_BYTES) }
  return { stores: asArray(value, SEEN_MAX).map((id) => asText(id, STORE_ID_BYTES)) }
}

/** Head: [kind, nonce, round, [[storeId, bootCount, bootNonce, durableSequence], …]] */
export function encodeBootReply({ nonce, round, seen }: BootReply): Parts {
  const rows = seen.map((it) => [it.storeId, it.bootCount, it.bootNonce, it.durableSequence])
  return encodeFrame([FRAME.bootReply, nonce, round, rows])
}

export function decodeBootReply(head: Frame['head']): BootReply {
  const [, nonce, round, rows] = asTuple(head, 4)
  const seen = asArray(rows, SEEN_MAX).map((row) => {
    const [storeId, ...numbers] = asTuple(row, 4)
    const [bootCount = 0, bootNonce = 0, durableSequence = 0] = numbers.map((it) => asInteger(it))
    return { storeId: asText(storeId, STORE_ID_BYTES), bootCount, bootNonce, durableSequence }
  })
  return { nonce: asInteger(nonce), round: asInteger(round), seen }
}
