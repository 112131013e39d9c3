import { type Dialect, readMsgpack } from '../../base/protocol/encoding/msgpack-reader.ts'
import { VALUE_DEPTH_MAX } from '../../base/protocol/limits.ts'

const USER_DATA: Dialect = {
  depthMax: VALUE_DEPTH_MAX,
  elementsMax: Number.POSITIVE_INFINITY,
  isUserData: true,
  dateOf: (ms) => new Date(ms)
}

/** Decodes a stored value. Throws Malformed unless `bytes` are exactly one value. */
export const decodeMsgpack = (bytes: Uint8Array): unknown => readMsgpack(bytes, USER_DATA)
