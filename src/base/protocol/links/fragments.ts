import { concatBytes, Malformed } from '../bytes.ts'
import { asInteger, asTuple } from '../encoding/msgpack.ts'
import { FRAME_BYTES_MAX } from '../limits.ts'
import { encodeFrame, FRAME, type Frame, type Parts } from './frame.ts'

/*
 * A WebSocket shows a client only complete messages, so a large one on a thin link would look like
 * a dead node. A node therefore sends a large frame as consecutive fragments.
 *
 *   head: kind, the number of bytes in later fragments | body: the next bytes of the frame
 */

/** Takes half a second at 1 Mbit/s. */
export const FRAGMENT_BYTES = 60 * 1024

/** Returns the frames to send in place of `frame`. No data is copied. */
export function fragmentsOf(frame: Parts): readonly Parts[] {
  let remaining = frame.reduce((sum, { length }) => sum + length, 0)
  if (remaining <= FRAGMENT_BYTES) return [frame]
  const fragments: Parts[] = []
  for (const part of frame) {
    for (let from = 0; from < part.length; from += FRAGMENT_BYTES) {
      const body = part.subarray(from, from + FRAGMENT_BYTES)
      remaining -= body.length
      fragments.push(encodeFrame([FRAME.fragment, remaining], [body]))
    }
  }
  return fragments
}

/** Joins the fragments of one frame. */
export class FragmentJoiner {
  readonly #bodies: Uint8Array[] = []
  #remaining: number | undefined

  /** Returns the frame with its last fragment. Throws Malformed. */
  add({ head, body }: Frame): Uint8Array | undefined {
    const remaining = asInteger(asTuple(head, 2)[1], 0, FRAME_BYTES_MAX)
    const isNext = this.#remaining === undefined || this.#remaining === body.length + remaining
    if (!isNext || body.length === 0) throw new Malformed('a fragment does not continue its frame')
    this.#remaining = remaining
    this.#bodies.push(body)
    return remaining === 0 ? concatBytes(this.#bodies) : undefined
  }
}
