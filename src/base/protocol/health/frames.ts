import { decodeFrame, encodeFrame, FRAME, type Frame } from '../frame.ts'
import type { NodeId } from '../ids.ts'
import { FRAME_BODY_BYTES_MAX } from '../limits.ts'
import { asBoolean, asPeerId, asTuple } from '../msgpack.ts'
import { decodeHealthReport, type HealthReport } from './report.ts'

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
}

/** Head: [kind, from, to]. Body: the frame. Returns undefined if that is too large for a body. */
export function encodeEnvelope({ from, to }: Route, frame: Parts): Parts | undefined {
  const bytes = frame.reduce((sum, { length }) => sum + length, 0)
  return bytes > FRAME_BODY_BYTES_MAX ? undefined : encodeFrame([FRAME.envelope, from, to], frame)
}

export function decodeEnvelope({ head, body }: Frame): Route & { readonly frame: Frame } {
  const [, from, to] = asTuple(head, 3)
  return { from: asPeerId(from), to: asPeerId(to), frame: decodeFrame(body) }
}
