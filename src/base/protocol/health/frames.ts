import { encodeFrame, FRAME, type Frame } from '../frame.ts'
import type { Boot } from '../handshake.ts'
import type { NodeId, StoreId } from '../ids.ts'
import { FRAME_BODY_BYTES_MAX } from '../limits.ts'
import { asArray, asBoolean, asInteger, asPeerId, asText, asTuple } from '../msgpack.ts'
import { decodeHealthReport, type HealthReport } from './report.ts'

const SEEN_MAX = 4_096
const STORE_ID_BYTES = 32

type Parts = readonly Uint8Array[]

export interface HealthMessage {
  /** Whether the sender has recently had a frame from the receiver on their link. */
  readonly isReceiving: boolean
  readonly report: HealthReport
}

/** Head: [kind, isReceiving]. `report` is the result of `encodeHealthReport`. */
export function encodeHealth(isReceiving: boolean, report: Uint8Array): Parts {
  return encodeFrame([FRAME.health, isReceiving], [report])
}

export function decodeHealth({ head, body }: Frame): HealthMessage {
  return { isReceiving: asBoolean(asTuple(head, 2)[1]), report: decodeHealthReport(body) }
}

/** The two ends of a frame that a third node passes on. */
export interface Route {
  readonly from: NodeId
  readonly to: NodeId
  /** Identifies the sending process, whose hello the receiver must have accepted. */
  readonly bootNonce: number
}

/**
 * Head: [kind, from, to, bootNonce]. `frame` is the body, and must not be a request, reply or map.
 * Returns undefined if it is too large.
 */
export function encodeEnvelope({ from, to, bootNonce }: Route, frame: Parts): Parts | undefined {
  if (frame.reduce((sum, { length }) => sum + length, 0) > FRAME_BODY_BYTES_MAX) return undefined
  return encodeFrame([FRAME.envelope, from, to, bootNonce], frame)
}

export function decodeEnvelope({ head, body }: Frame): Route & { readonly bytes: Uint8Array } {
  const [, from, to, nonce] = asTuple(head, 4)
  return { from: asPeerId(from), to: asPeerId(to), bootNonce: asNumber(nonce), bytes: body }
}

interface BootQuery {
  readonly nonce: number
  readonly round: number
}

interface BootReply extends BootQuery {
  /** The latest boot and log position that the sender has seen of each data directory. */
  readonly seen: readonly (Boot & { readonly storeId: StoreId })[]
}

/** Head: [kind, sender's boot nonce, round] */
export function encodeBootQuery({ nonce, round }: BootQuery): Parts {
  return encodeFrame([FRAME.bootQuery, nonce, round])
}

export function decodeBootQuery(head: Frame['head']): BootQuery {
  const [, nonce, round] = asTuple(head, 3)
  return { nonce: asNumber(nonce), round: asNumber(round) }
}

/** Head: [kind, nonce, round, [[storeId, bootCount, bootNonce, durableSequence], …]] */
export function encodeBootReply({ nonce, round, seen }: BootReply): Parts {
  const rows = seen.map((it) => [it.storeId, it.bootCount, it.bootNonce, it.durableSequence])
  return encodeFrame([FRAME.bootReply, nonce, round, rows])
}

export function decodeBootReply(head: Frame['head']): BootReply {
  const seen = asArray(asTuple(head, 4)[3], SEEN_MAX).map((row) => {
    const [storeId, ...numbers] = asTuple(row, 4)
    const [bootCount = 0, bootNonce = 0, durableSequence = 0] = numbers.map(asNumber)
    return { storeId: asText(storeId, STORE_ID_BYTES), bootCount, bootNonce, durableSequence }
  })
  return { ...decodeBootQuery(head.slice(0, 3)), seen }
}

const asNumber = (value: unknown): number => asInteger(value, 0, Number.MAX_SAFE_INTEGER)
