import { panic } from '../../platform/assert.ts'
import { Malformed, putU32, u32At } from '../bytes.ts'
import { asArray, asInteger, packAfter, unpack } from '../encoding/msgpack.ts'
import { FRAME_BODY_BYTES_MAX, FRAME_BYTES_MAX, FRAME_HEAD_BYTES_MAX } from '../limits.ts'

/** The frame kinds, sent as the first element of a frame head. Numbers are never reused. */
export const FRAME = {
  request: 1,
  reply: 2,
  cancel: 3,
  raft: 4,
  confirm: 5,
  confirmReply: 6,
  map: 7,
  status: 8,
  /** This kind and the next are reserved. */
  form: 9,
  formReply: 10,
  snapshot: 11,
  snapshotReply: 12,
  digests: 13,
  refused: 14,
  // Up to version 4, the kinds 15 and 16 measured the staleness of replicas.
  removalQuery: 17,
  removalReply: 18,
  relay: 19,
  indexQuery: 20,
  indexReply: 21,
  /** Body: published messages and queries for every node, or their answers. */
  redis: 24,
  clock: 30,
  clockReply: 31,
  nodeRelay: 32,
  health: 33,
  envelope: 34,
  /**
   * Body: the sender's hello. A node gets it twice a second in an envelope, and other envelopes
   * count only once it is accepted. A client gets it when the role changes.
   */
  hello: 35,
  bootQuery: 36,
  bootReply: 37,
  /** From a node to a client; see fragments.ts. */
  fragment: 38,
  /** See repair-frames.ts. */
  rowQuery: 42,
  rowReply: 43,
  snapshotRequest: 44,
  closeRequest: 45,
  /** See entry-frames.ts. */
  entryQuery: 50,
  entryReply: 51,
  snapshotOrder: 52
} as const

const KIND_MAX = 255
const HEAD_ELEMENTS_MAX = 65_536

export interface Frame {
  readonly kind: number
  /** Starts with `kind`. The other elements are not validated yet. */
  readonly head: readonly unknown[]
  /** A view into the frame. */
  readonly body: Uint8Array
}

/** An encoded frame: the concatenation of its parts. */
export type Parts = readonly Uint8Array[]

/**
 * Returns the parts of a frame for `Transport.send`; `bodies` are not copied. Layout:
 *
 *   u32 head length, big endian | head: msgpack array, the kind first | body: opaque, to the end
 */
export function encodeFrame(
  head: readonly unknown[],
  bodies: readonly Uint8Array[] = []
): readonly Uint8Array[] {
  const packed = packAfter(4, head)
  const length = packed.length - 4
  if (length > FRAME_HEAD_BYTES_MAX) panic(`the frame head is too large: ${length} bytes`)
  putU32(packed, 0, length)
  if (bodies.length === 0) return [packed]
  let bodyLength = 0
  for (const body of bodies) bodyLength += body.length
  if (bodyLength > FRAME_BODY_BYTES_MAX) panic(`the frame body is too large: ${bodyLength} bytes`)
  return [packed, ...bodies]
}

/** Throws Malformed. Everything in the result is a view into `frame`. */
export function decodeFrame(frame: Uint8Array): Frame {
  if (frame.length > FRAME_BYTES_MAX)
    throw new Malformed(`the frame has ${frame.length} bytes; the maximum is ${FRAME_BYTES_MAX}`)
  if (frame.length < 4) throw new Malformed('frame ends early')
  const headLength = u32At(frame, 0) >>> 0
  if (headLength > frame.length - 4) throw new Malformed('frame ends early')
  const body = frame.subarray(4 + headLength)
  if (body.length > FRAME_BODY_BYTES_MAX)
    throw new Malformed(
      `the frame body has ${body.length} bytes; the maximum is ${FRAME_BODY_BYTES_MAX}`
    )
  const packed = unpack(frame.subarray(4, 4 + headLength), FRAME_HEAD_BYTES_MAX)
  const head = asArray(packed, HEAD_ELEMENTS_MAX, 1)
  return { kind: asInteger(head[0], 1, KIND_MAX), head, body }
}
